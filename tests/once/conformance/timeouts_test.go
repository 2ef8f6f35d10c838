package conformance_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// short is enough for one statement on a busy machine.
const short = 2 * time.Second

func TestTxTimeout(t *testing.T) {
	t.Parallel()

	// overdue returns a handler that takes longer than the timeout.
	overdue := func(t *testing.T, db *testdb.DB, outputs ...*message.Message) *worker {
		w := newWorker(db)
		w.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			<-msg.Context().Done()

			tx, _ := inbox.TxFromContext(msg.Context())

			require.Eventually(t, "the transaction is over", func() bool { // its timer is separate from that of the handler's context
				_, err := tx.ExecContext(context.Background(), "SELECT 1")

				return err != nil
			})

			return outputs, nil
		}

		return w
	}

	for name, outputs := range map[string][]*message.Message{"without": nil, "with": {delivery("o1")}} {
		testdb.ForEach(t, testdb.All, "rolls back a handler "+name+" outputs that takes longer, says so, and redelivery runs",
			func(t *testing.T, db *testdb.DB) {
				ib := newInbox(t, db, inbox.WithTxTimeout(short))

				_, err := deliver(ib, overdue(t, db, outputs...).handle, delivery("e1"))
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.ErrorNames(t, err, "WithTxTimeout")
				db.RequireOnce(t)
				requireIdle(t, db)

				long := newInbox(t, db, inbox.WithTxTimeout(require.Patience))

				got := deliverOK(t, long, returning(db, outputs...).handle, delivery("e1"))
				require.Equal(t, "outputs", running.UUIDs(got), running.UUIDs(outputs))
				db.RequireOnce(t, "e1")
			})
	}

	testdb.ForEach(t, testdb.All, "is named in the error of a handler that returns before the transaction's timer fires", func(t *testing.T, db *testdb.DB) {
		_, err := deliver(newInbox(t, db, inbox.WithTxTimeout(short)), func(msg *message.Message) ([]*message.Message, error) {
			deadline, _ := msg.Context().Deadline()
			time.Sleep(time.Until(deadline) - 20*time.Millisecond)

			for time.Now().Before(deadline) { // spinning is faster than any timer
			}

			return nil, context.DeadlineExceeded
		}, delivery("e1"))
		require.ErrorNames(t, err, "WithTxTimeout")
	})

	testdb.ForEach(t, testdb.All, "ends a statement that is running", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, inbox.WithTxTimeout(short))
		started := time.Now()

		_, err := deliver(ib, func(msg *message.Message) ([]*message.Message, error) {
			tx, _ := inbox.TxFromContext(msg.Context())

			var ignored any

			return nil, tx.QueryRowContext(msg.Context(), db.SlowQuery()).Scan(&ignored)
		}, delivery("e1"))

		if !errors.Is(err, context.DeadlineExceeded) || time.Since(started) > require.Patience/2 {
			t.Fatalf("ended after %s with error %v", time.Since(started), err)
		}

		requireIdle(t, db)
		requireRecorded(t, db, 0)
	})

	// As in InTx without the middleware.
	testdb.ForEach(t, testdb.Postgres, "ends a statement whose own context has no deadline, and says so", func(t *testing.T, db *testdb.DB) {
		done := deliverAsync(newInbox(t, db, inbox.WithTxTimeout(short)), func(msg *message.Message) ([]*message.Message, error) {
			return nil, execInTx(context.WithoutCancel(msg.Context()), "SELECT pg_sleep(300)")
		}, delivery("e1"))
		require.ErrorNames(t, require.Await(t, "the handler", done).err, "WithTxTimeout")
		requireIdle(t, db)
	})

	testdb.ForEach(t, testdb.All, "tells if the pool had no connection", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, inbox.WithTxTimeout(short))
		db.SetMaxOpenConns(1)

		other, err := db.Conn(t.Context())
		require.OK(t, err)

		_, err = deliver(ib, newWorker(db).handle, delivery("e1"))
		require.OK(t, other.Close())
		require.ErrorNames(t, err, "WithTxTimeout",
			"all connections of the pool are in use, perhaps by handlers that do not use their transaction (the pool has 1): ")
	})

	// The context of InTx without the middleware has no deadline either.
	testdb.ForEach(t, testdb.All, "gives the connection back to a handler that waits for another one of a full pool", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, inbox.WithTxTimeout(short))
		db.SetMaxOpenConns(1)

		done := deliverAsync(ib, func(msg *message.Message) ([]*message.Message, error) {
			return nil, db.PingContext(context.WithoutCancel(msg.Context()))
		}, delivery("e1"))
		require.ErrorIs(t, require.Await(t, "the handler", done).err, context.DeadlineExceeded)
	})

	testdb.ForEach(t, testdb.Postgres, "ends the wait of a claim", func(t *testing.T, db *testdb.DB) {
		first, second := newGate(db), newWorker(db)

		first.enter(t, newInbox(t, db))

		_, err := deliver(newInbox(t, db, inbox.WithTxTimeout(short)), second.handle, delivery("e1"))
		require.Equal(t, "a duplicate was acked before the first was committed", err == nil, false)

		require.OK(t, first.finish(t, nil))
		second.requireRuns(t, 0)
	})

	testdb.ForEach(t, testdb.All, "does not affect a handler that is fast enough", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db, inbox.WithTxTimeout(require.Patience)), newWorker(db)

		for range 2 {
			deliverOK(t, ib, w.handle, delivery("e1"))
		}

		db.RequireOnce(t, "e1")
	})
}

// pgx closes its connection when a statement's context ends, but does not tell database/sql. A request that waits for a
// full pool fails with "bad connection" after it has got three closed connections.
func TestAStatementThatTimesOut(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "leaves no closed connection in the pool", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer(billing))
		db.SetMaxOpenConns(1)

		err := s.Handle("e1", func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, short)
			defer cancel()

			return s.Inbox.DB().QueryRowContext(ctx, db.SlowQuery()).Scan(new(string))
		})
		require.Equal(t, "the handler has failed", err != nil, true)
		require.Equal(t, "open connections", db.Stats().OpenConnections, 0)
	})
}

func TestLockTimeoutOfTheConnection(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "turns the wait for a concurrent duplicate into ErrInFlight", func(t *testing.T, db *testdb.DB) {
		first, second := newGate(db), newWorker(db)
		first.enter(t, newInbox(t, db))

		impatient := newBare(t, testdb.Reopen(t, db.Engine, db.DSN+"&options=-c%20lock_timeout%3D100ms", db.Schema))

		_, err := deliver(impatient, second.handle, delivery("e1"))
		require.ErrorIs(t, err, inbox.ErrInFlight)

		require.ErrorNames(t, first.finish(t, errors.New("failed")), "failed")

		deliverOK(t, impatient, second.handle, delivery("e1"))
		db.RequireOnce(t, "e1")
	})
}
