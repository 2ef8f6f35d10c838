package batching_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestHandlerThatWaitsForAnotherMessageOfItsBatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "waits for a bounded time, after which the other message is handled without it", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		e2 := make(chan struct{})
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			switch msg.UUID {
			case "e1":
				<-e2 // whatever becomes of its context
			case "e2":
				inbox.AfterCommit(msg.Context(), func(context.Context) { close(e2) })
			}

			return nil, nil
		}

		requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))
		s.requireRuns(t, map[string]int{"e1": 2, "e2": 1, "e3": 1})
		db.RequireOnce(t, "e1", "e2", "e3")
		s.requireIdle(t)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "also waits for a bounded time if the other message is a second delivery of the same event", func(t *testing.T, db *testdb.DB) {
		var q *queue

		s := newStation(t, db)
		s.then = only("e1", func(run int, _ *message.Message) ([]*message.Message, error) {
			if run == 1 {
				q.done[2] <- <-q.done[2]
			}

			return nil, nil
		})
		q = s.enqueue(t, deliveries("e1", "e2", "e2")...)
		q.start(t)
		requireOK(t, q.results(t))
		db.RequireOnce(t, "e1", "e2")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "has its context cancelled", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e1", func(run int, msg *message.Message) ([]*message.Message, error) {
			if run > 1 {
				return nil, nil
			}

			<-msg.Context().Done()

			return nil, context.Cause(msg.Context())
		})
		requireOK(t, s.together(t, deliveries("e1", "e2")...))
		db.RequireOnce(t, "e1", "e2")
	})
}

func TestBatchesThatHangInTheirCommit(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "leave their places to other messages", func(t *testing.T, db *testdb.DB) {
		const places = 4

		gate, hang := db.Table("gate"), db.Table("hang")
		db.Exec(t, "CREATE TABLE "+gate+" ()")
		db.Exec(t, "CREATE FUNCTION "+hang+"() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$ BEGIN PERFORM FROM "+gate+"; RETURN NULL; END $$")
		db.Exec(t, "CREATE CONSTRAINT TRIGGER hang AFTER INSERT ON "+db.Table("effects")+
			" DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.event <> 'quick') EXECUTE FUNCTION "+hang+"()")

		s := newStation(t, db)
		s.pool.SetMaxOpenConns(3 * places)

		var (
			queues  []*queue
			hanging []chan result
		)

		for range places {
			queues = append(queues, s.enqueue(t))
		}

		locking := db.Hold(t, "LOCK TABLE "+gate)

		ids := numbered(2 * places)
		for i, q := range queues {
			hanging = append(hanging, s.wait(t, delivery(ids[2*i])), s.wait(t, delivery(ids[2*i+1])))
			q.start(t)
			require.Eventually(t, "a batch hangs", func() bool {
				return db.Int(t, "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = $1::regclass", gate) > i
			})
		}

		// A slow batch is split. An event that still waits would then share its batch, and its hang, with the next message.
		require.Eventually(t, "every handler has run", func() bool {
			s.mu.Lock()
			defer s.mu.Unlock()

			return len(s.runs) == len(ids)
		})

		quick := s.deliverAsync(delivery("quick"))
		requireOK(t, []result{require.Await(t, "another message", quick)})
		require.OK(t, locking.Rollback())
		requireOK(t, (&queue{done: hanging}).results(t))
		db.RequireOnce(t, append(ids, "quick")...)
	})
}

// txTimeout is long enough for a busy machine, and shorter than what a batch waits for a handler. Tests with it create the
// tables before their inbox, which then prepares its statements when it is created, and not within this limit.
const txTimeout = 3 * time.Second

func TestWithTxTimeoutOverABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "bounds all handlers of the batch together, and after a failure each alone", func(t *testing.T, db *testdb.DB) {
		db.New(t)

		s := newStation(t, db, inbox.WithTxTimeout(txTimeout))
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			deadline, ok := msg.Context().Deadline()
			require.Equal(t, "has a deadline", ok && time.Until(deadline) <= txTimeout, true)

			if msg.UUID == "e2" && run == 1 {
				<-msg.Context().Done()

				return nil, msg.Context().Err() // as a statement would
			}

			return nil, nil
		}

		requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))
		db.RequireOnce(t, "e1", "e2", "e3")
		s.requireRuns(t, map[string]int{"e1": 2, "e2": 2, "e3": 1})
		s.requireIdle(t)
	})

	testdb.ForEachDialect(t, "only fails the message that is too slow on its own", func(t *testing.T, db *testdb.DB) {
		db.New(t)

		s := newStation(t, db, inbox.WithTxTimeout(txTimeout))
		s.then = only("e2", func(_ int, msg *message.Message) ([]*message.Message, error) {
			<-msg.Context().Done()

			return nil, msg.Context().Err()
		})
		results := s.together(t, deliveries("e1", "e2", "e3")...)
		requireOK(t, []result{results[0], results[2]})
		require.ErrorIs(t, results[1].err, context.DeadlineExceeded)
		db.RequireOnce(t, "e1", "e3")
	})
}

var serializable = inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable})

// newTotal creates the table "total". increment reads before it writes, so it loses updates at a weak isolation level.
func newTotal(t *testing.T, db *testdb.DB) (increment func(context.Context, *sql.Tx) error) {
	t.Helper()
	db.Exec(t, "CREATE TABLE "+db.Table("total")+" (n integer)")
	db.Exec(t, "INSERT INTO "+db.Table("total")+" VALUES (0)")

	return func(ctx context.Context, tx *sql.Tx) error {
		var n int
		if err := tx.QueryRowContext(ctx, "SELECT n FROM "+db.Table("total")).Scan(&n); err != nil {
			return err
		}

		_, err := tx.ExecContext(ctx, db.Bind("UPDATE "+db.Table("total")+" SET n = $1"), n+1)

		return err
	}
}

func TestSerializableBatches(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "that conflict are run again one by one, and no update is lost", func(t *testing.T, db *testdb.DB) {
		increment := newTotal(t, db)

		add := func(_ int, msg *message.Message) ([]*message.Message, error) {
			tx, _ := inbox.TxFromContext(msg.Context())

			return nil, increment(msg.Context(), tx)
		}

		stations := []*station{newStation(t, db, serializable), newStation(t, db, serializable)}
		queues := make([]*queue, 2)

		for i, ids := range [][]string{{"a1", "a2", "a3", "e1", "e2"}, {"e2", "e1", "b1", "b2", "b3"}} {
			stations[i].then = add
			queues[i] = stations[i].enqueue(t, deliveries(ids...)...)
		}

		for _, q := range queues {
			q.start(t)
		}

		requireOK(t, append(queues[0].results(t), queues[1].results(t)...))
		require.Equal(t, "total", db.Int(t, "SELECT n FROM "+db.Table("total")), 8)
		db.RequireOnce(t, "a1", "a2", "a3", "b1", "b2", "b3", "e1", "e2")
	})
}

// rows is an outbox that refuses some outputs.
type rows struct {
	tx     *sql.Tx
	insert string
}

func (r rows) Publish(_ string, messages ...*message.Message) error {
	for _, msg := range messages {
		if string(msg.Payload) == "refused" {
			return errBroken
		}

		if _, err := r.tx.ExecContext(context.Background(), r.insert, msg.UUID); err != nil {
			return err
		}
	}

	return nil
}

func (rows) Close() error { return errors.New("closed") }

func TestWithOutboxInABatch(t *testing.T) {
	t.Parallel()

	values := running.HandlerContext(t, "invoices")

	testdb.ForEachDialect(t, "publishes in the shared transaction, and only fails the message whose outputs are refused", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE TABLE "+db.Table("outbox")+" (uuid text NOT NULL)")

		s := newStation(t, db, inbox.WithOutbox(func(tx *sql.Tx) (message.Publisher, error) {
			return rows{tx, db.Bind("INSERT INTO " + db.Table("outbox") + " (uuid) VALUES ($1)")}, nil
		}))
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			outputs, err := answer(run, msg)
			if msg.UUID == "e2" {
				outputs[0].Payload = []byte("refused")
			}

			return outputs, err
		}

		deliver := func(ids ...string) []result {
			messages := deliveries(ids...)
			for _, msg := range messages {
				msg.SetContext(values)
			}

			return s.together(t, messages...)
		}

		results := deliver("e1", "e2", "e3")
		requireOK(t, []result{results[0], results[2]})
		require.ErrorIs(t, results[1].err, errBroken)
		requireOK(t, deliver("e4", "e5", "e1"))
		s.requireShared(t, "e4", "e5")
		db.RequireOnce(t, "e1", "e3", "e4", "e5")
		require.Equal(t, "published", db.Count(t, "outbox"), 4)
		require.Equal(t, "stored", db.Count(t, "inbox_outputs"), 0)
	})
}
