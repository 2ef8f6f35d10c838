package stored_test

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDuplicates(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "that are stored together are all acked, and dispatched once", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithIngest(5))
		sent := deliveries("e1", "e1", "e2", "e1", "first")

		sendTogether(t, db, p, sent...)
		requireAcked(t, sent...)
		p.store(t, "last")

		var got []string

		for got == nil || got[len(got)-1] != "last" {
			msg := p.next(t)
			got = append(got, msg.UUID)
			msg.Ack()
		}

		require.Equal(t, "number dispatched", len(got), 4)
		requireRecorded(t, db, 4)
	}))

	testdb.ForEachDialect(t, "of an event that is being handled, dead or completed are acked, and change nothing", pollingOften(func(t *testing.T, db *testdb.DB) {
		var duplicates atomic.Int32

		p := start(t, db.New(t, inbox.WithHooks(inbox.Hooks{
			Duplicate: func(context.Context, inbox.Event) { duplicates.Add(1) },
		})), inbox.WithLease(time.Hour), inbox.WithMaxAttempts(1))
		requireUnchanged := func(state string) {
			t.Helper()

			before, _ := find(t, db, "e1")
			seen := duplicates.Load()

			p.store(t, "e1", "e1")
			require.Eventually(t, "duplicates are reported", func() bool { return duplicates.Load() == seen+2 })

			after, _ := find(t, db, "e1")
			require.Equal(t, "row of an event that is "+state, after, before)
		}

		msg := p.receive(t, "e1")
		requireUnchanged("being handled")

		msg.Nack()
		awaitDead(t, db, "e1")
		requireUnchanged("dead")

		testdb.AwaitDead(t, p, 1)
		requireChanged(t, 1, p.Requeue, "e1")
		p.requireDispatched(t, "e1")
		awaitFinished(t, db, "e1")
		requireUnchanged("done")

		p.store(t, "e2")
		p.requireDispatched(t, "e2")
		requireRecorded(t, db, 2)
	}))

	// SQLite has one writer, for which all others wait.
	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "of an event do not wait for a handler's open transaction", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithIngest(2))
		msg := p.receive(t, "e1")
		require.OK(t, inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			p.store(t, "e1", "e2")

			return insertEffect(db, tx, "e1")
		}))
		msg.Ack()
		awaitOnce(t, db, "e1")
	})

	testdb.ForEachDialect(t, "that another process receives are acked, and not dispatched", pollingOften(func(t *testing.T, db *testdb.DB) {
		p1 := start(t, db.New(t))
		p1.store(t, "e1")
		p1.requireDispatched(t, "e1")
		awaitFinished(t, db, "e1")

		p2 := start(t, another(t, db).New(t))
		p2.store(t, "e1", "e1")
		require.Equal(t, "finished", isFinished(t, db, "e1"), true)
		p2.store(t, "e2")
		requireRecorded(t, db, 2)
	}))

	testdb.ForEachDialect(t, "that processes receive at the same time have one effect", pollingOften(func(t *testing.T, db *testdb.DB) {
		ids := numbered("e", 40)

		var sending, handlers sync.WaitGroup

		t.Cleanup(handlers.Wait) // runs after the processes are closed

		for range 2 {
			p := start(t, another(t, db).New(t), inbox.WithIngest(4), inbox.WithConcurrency(4))

			sending.Go(func() { p.deliver(t, orders, deliveries(ids...)...) })

			handlers.Go(func() {
				for msg := range p.messages {
					if err := write(db, msg, nil); err != nil {
						t.Errorf("%s: %v", msg.UUID, err)
					}

					msg.Ack()
				}
			})
		}

		sending.Wait()
		awaitOnce(t, db, ids...)
		requireRecorded(t, db, len(ids))
	}))

	testdb.ForEachDialect(t, "are recognised between both modes", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, fixture.Consumer(billing), fixture.Source("shop"))
		p := start(t, ib)

		require.OK(t, writeInMiddleware(ib, db, delivery("e1"))) // in same-transaction mode
		p.store(t, "e1", "e2")

		msg := p.next(t)
		require.Equal(t, "message dispatched", msg.UUID, "e2")
		writeAndAck(t, db, msg)
		awaitFinished(t, db, "e2")

		require.OK(t, writeInMiddleware(ib, db, delivery("e2")))
		db.RequireOnce(t, "e1", "e2")
	}))
}
