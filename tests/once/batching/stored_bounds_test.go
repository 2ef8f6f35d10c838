package batching_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func requireDone(t testing.TB, results map[string]error, ids ...string) {
	t.Helper()

	for _, id := range ids {
		if err, called := results[id]; err != nil || !called {
			t.Errorf("%s: %v", id, err)
		}
	}
}

// storeOrdered stores messages in this order, and dispatches none. The first letter of an id is the ordering key.
func storeOrdered(t testing.TB, db *testdb.DB, ids ...string) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	_, stop := fixture.Subscribe(t, db.New(t), broker, inbox.WithOrderingKey(func(msg *message.Message) string { return msg.UUID[:1] }))

	for i, id := range ids {
		require.OK(t, broker.Publish("orders", delivery(id)))
		require.Eventually(t, id+" is stored", func() bool { return db.Count(t, "inbox_payloads") == i+1 })
	}

	stop()
}

func TestCallsOfInTxInABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "work on a pool with one connection", func(t *testing.T, db *testdb.DB) {
		w := startWorkerWith(t, db, 1, nil, nil, "e1", "e2", "e3")
		requireDone(t, w.together(t, nothing, "e1", "e2", "e3"), "e1", "e2", "e3")
		w.requireShared(t, "e1", "e2", "e3")
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	testdb.ForEachDialect(t, "work after the message's context has ended", func(t *testing.T, db *testdb.DB) {
		w := startWorker(t, db, nil, "e1", "e2", "e3")
		ended, end := context.WithCancel(w.messages["e2"].Context())
		w.messages["e2"].SetContext(ended)
		end()
		requireDone(t, w.together(t, nothing, "e1", "e2", "e3"), "e1", "e2", "e3")
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	// camel 24710, spring-integration 3609
	testdb.ForEach(t, testdb.Postgres, "do not fail if another call aborts the transaction", func(t *testing.T, db *testdb.DB) {
		w := startWorker(t, db, nil, "e1", "e2", "e3")
		results := w.together(t, func(id string, tx *sql.Tx) error {
			if id == "e2" {
				_, _ = tx.ExecContext(context.Background(), "SELECT 1/0")
			}

			return nil
		}, "e1", "e2", "e3")

		require.Equal(t, "the aborting call fails", results["e2"] != nil, true)

		requireDone(t, results, "e1", "e3")
		db.RequireOnce(t, "e1", "e3")
		w.requireProcessed(t, 2)
	})

	testdb.ForEach(t, testdb.Postgres, "do not wait for as long as a statement of another call does", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE TABLE "+db.Table("accounts")+" AS SELECT 1 AS id")

		locking := db.Hold(t, "SELECT id FROM "+db.Table("accounts")+" FOR UPDATE")

		w := startWorker(t, db, nil, "e1", "e2", "e3")
		others := make(chan struct{}, 2)

		go func() {
			defer locking.Rollback() //nolint:errcheck // it has only read

			require.Await(t, "one of the others", others)
			require.Await(t, "the other one", others)
		}()

		requireDone(t, w.together(t, func(id string, tx *sql.Tx) error {
			ctx := w.messages[id].Context()

			if id == "e2" {
				_, err := tx.ExecContext(ctx, "UPDATE "+db.Table("accounts")+" SET id = 2")

				return err
			}

			inbox.AfterCommit(ctx, func(context.Context) { others <- struct{}{} })

			return nil
		}, "e1", "e2", "e3"), "e1", "e2", "e3")
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "that wait for each other do so for a bounded time", func(t *testing.T, db *testdb.DB) {
		w := startWorker(t, db, nil, "e1", "e2", "e3")
		first := make(chan string, 3) // the first call, in the order of keys, waits for the next
		others := make(chan struct{}, 3)

		results := w.together(t, func(id string, _ *sql.Tx) error {
			select {
			case first <- id:
				if len(first) == 1 {
					<-others
				}
			default: // again
			}

			others <- struct{}{}

			return nil
		}, "e1", "e2", "e3")
		requireDone(t, results, "e1", "e2", "e3")
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	testdb.ForEachDialect(t, "share a timeout, and after a failure each has its own", func(t *testing.T, db *testdb.DB) {
		db.New(t)

		w := startWorkerWith(t, db, 6, []inbox.Option{inbox.WithTxTimeout(txTimeout)}, nil, "e1", "e2", "e3")
		slept := make(map[string]bool)
		results := w.together(t, func(id string, _ *sql.Tx) error {
			w.mu.Lock()
			again := slept[id]
			slept[id] = true
			w.mu.Unlock()

			if !again {
				time.Sleep(txTimeout/3 + 100*time.Millisecond) // three are too long for one transaction
			}

			return nil
		}, "e1", "e2", "e3")
		requireDone(t, results, "e1", "e2", "e3")
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	testdb.ForEachDialect(t, "make the next message of an ordering key due, even if the subscriber no longer has WithOrderingKey", func(t *testing.T, db *testdb.DB) {
		storeOrdered(t, db, "a1", "b1", "a2", "b2")
		w := startWorker(t, db, nil, "a1", "b1")
		requireDone(t, w.together(t, nothing, "a1", "b1"), "a1", "b1")
		w.requireShared(t, "a1", "b1")
		w.stop()
		dispatch(t, db.New(t), nil, "a2", "b2")
	})

	testdb.ForEach(t, testdb.Postgres, "lose no update at SERIALIZABLE", func(t *testing.T, db *testdb.DB) {
		increment := newTotal(t, db)

		add := func(_ string, tx *sql.Tx) error { return increment(context.Background(), tx) }

		ids := numbered(12)
		w := startWorkerWith(t, db, 6, []inbox.Option{serializable}, nil, ids...)
		requireDone(t, w.together(t, add, ids...), ids...)
		require.Equal(t, "total", db.Int(t, "SELECT n FROM "+db.Table("total")), len(ids))
		db.RequireOnce(t, ids...)
	})
}

func TestStoredMessagesUnderTheMiddlewareInABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "share a transaction, and each has its own outcome and outputs", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		stored, stop := dispatch(t, s.ib, nil, "e1", "e2", "e3", "e4")
		s.then = answer
		requireOK(t, s.together(t, stored["e1"], stored["e2"]))
		s.requireShared(t, "e1", "e2")
		require.Equal(t, "stored outputs", db.Count(t, "inbox_outputs"), 2)

		s.then = only("e4", broken)
		results := s.together(t, stored["e3"], stored["e4"], delivery("e5"))
		requireOK(t, []result{results[0], results[2]})
		require.ErrorIs(t, results[1].err, errBroken)
		db.RequireOnce(t, "e1", "e2", "e3", "e5")
		stored["e4"].Nack()
		stop()
	})

	testdb.ForEachDialect(t, "have one effect, even if the broker delivers the same events to same-transaction mode", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db, fixture.Source("shop")) // a stored one has the topic's otherwise
		stored, stop := dispatch(t, s.ib, nil, "e1", "e2")
		requireOK(t, s.together(t, stored["e1"], delivery("e2"), delivery("e1"), delivery("e3"), stored["e2"]))
		db.RequireOnce(t, "e1", "e2", "e3")
		stop()
	})
}
