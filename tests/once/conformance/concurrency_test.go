package conformance_test

import (
	"database/sql"
	"errors"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// deliverTogether delivers an event n times at once, and returns the errors.
func deliverTogether(n int, ib *inbox.Inbox, h message.HandlerFunc, id string) error {
	var ready sync.WaitGroup

	ready.Add(n)

	return running.Concurrently(n, func(int) error {
		ready.Done()
		ready.Wait()

		return errorOf(deliver(ib, h, delivery(id)))
	})
}

// awaitClaim returns when n claims have been sent and not answered. With _txlock=immediate, a claim already waits in its BEGIN.
func awaitClaim(t testing.TB, db *testdb.DB, spy *spy, n int) {
	t.Helper()
	waiting := "INSERT INTO " + withStandardQuotes(db.Table("inbox"))
	if db.HasTxLock() {
		waiting = "BEGIN"
	}

	require.Eventually(t, "claims wait", func() bool { return spy.running(waiting) == n })
}

// gate is a handler that waits, inside of its transaction, until the test says what it returns.
type gate struct {
	*worker
	entered chan struct{}
	leave   chan error
	done    <-chan result
	outputs []*message.Message // what the handler returns
}

func newGate(db *testdb.DB) *gate {
	g := &gate{worker: newWorker(db), entered: make(chan struct{}, 1), leave: make(chan error, 1)}
	g.then = func(int, *message.Message) ([]*message.Message, error) {
		g.entered <- struct{}{}

		return g.outputs, <-g.leave
	}

	return g
}

// enter delivers the event e1, and returns when the handler waits.
func (g *gate) enter(t testing.TB, ib *inbox.Inbox) {
	t.Helper()

	g.done = deliverAsync(ib, g.handle, delivery("e1"))
	require.Await(t, "the first handler", g.entered)
}

// finish lets the handler return err, and returns the middleware's error.
func (g *gate) finish(t testing.TB, err error) error {
	t.Helper()

	g.leave <- err

	return require.Await(t, "the first delivery", g.done).err
}

func TestConcurrentDuplicates(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "32 deliveries of one event at once have one effect", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)

		require.OK(t, deliverTogether(32, ib, w.handle, "e1"))
		w.requireRuns(t, 1)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "a duplicate waits and is one when the first commits", func(t *testing.T, db *testdb.DB) {
		db, spy := spied(t, db)
		ib, first, second := newInbox(t, db), newGate(db), newWorker(db)

		first.enter(t, ib)

		secondDone := deliverAsync(ib, second.handle, delivery("e1"))
		awaitClaim(t, db, spy, 1)
		require.Equal(t, "deliveries that ended", len(secondDone), 0)

		require.OK(t, first.finish(t, nil))
		require.OK(t, require.Await(t, "the second", secondDone).err)
		second.requireRuns(t, 0)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "a duplicate waits and runs when the first rolls back", func(t *testing.T, db *testdb.DB) {
		db, spy := spied(t, db)
		ib, first, second := newInbox(t, db), newGate(db), newWorker(db)
		failure := errors.New("failed")

		first.enter(t, ib)

		secondDone := deliverAsync(ib, second.handle, delivery("e1"))
		awaitClaim(t, db, spy, 1)

		require.ErrorIs(t, first.finish(t, failure), failure)
		require.OK(t, require.Await(t, "the second", secondDone).err)
		second.requireRuns(t, 1)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "two inboxes on the same tables, as in two processes, have one effect", func(t *testing.T, db *testdb.DB) {
		db, spy := spied(t, db)
		first, second := newGate(db), newWorker(db)

		first.enter(t, newInbox(t, db))

		other := db.NewUnmigrated(t, fixture.Consumer(billing))

		secondDone := deliverAsync(other, second.handle, delivery("e1"))
		awaitClaim(t, db, spy, 1)

		require.OK(t, first.finish(t, nil))
		require.OK(t, require.Await(t, "the second", secondDone).err)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.Servers, "another event does not wait", func(t *testing.T, db *testdb.DB) {
		ib, first, second := newInbox(t, db), newGate(db), newWorker(db)

		first.enter(t, ib)

		require.OK(t, require.Await(t, "the second", deliverAsync(ib, second.handle, delivery("e2"))).err)

		require.OK(t, first.finish(t, nil))
		db.RequireOnce(t, "e1", "e2")
	})

	for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
		testdb.ForEach(t, testdb.Servers, level.String()+" deliveries of one event at once end with nil and one effect",
			func(t *testing.T, db *testdb.DB) {
				ib, w := newInbox(t, db, inbox.WithTxOptions(&sql.TxOptions{Isolation: level})), newWorker(db)

				for _, id := range []string{"e1", "e2", "e3"} {
					require.OK(t, deliverTogether(16, ib, w.handle, id))
				}

				db.RequireOnce(t, "e1", "e2", "e3")
			})

		testdb.ForEach(t, testdb.Servers, level.String()+" duplicate that waited for the first ends with nil", func(t *testing.T, db *testdb.DB) {
			db, spy := spied(t, db)
			ib := newInbox(t, db, inbox.WithTxOptions(&sql.TxOptions{Isolation: level}))
			first, second := newGate(db), newWorker(db)

			first.enter(t, ib)

			secondDone := deliverAsync(ib, second.handle, delivery("e1"))
			awaitClaim(t, db, spy, 1)

			require.OK(t, first.finish(t, nil))
			require.OK(t, require.Await(t, "the second", secondDone).err)
			second.requireRuns(t, 0)
			db.RequireOnce(t, "e1")
		})
	}
}
