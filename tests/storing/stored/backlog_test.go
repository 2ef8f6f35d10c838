package stored_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestBacklog(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "dispatches what is left over when a service moves back to same-transaction mode", pollingOften(func(t *testing.T, db *testdb.DB) {
		before := start(t, db.New(t), retryAtOnce)
		before.store(t, "e1", "e2", "e3")
		before.close(t)

		ib := another(t, db).New(t)
		after := startBacklog(t, ib)

		for range 3 {
			msg := after.next(t)
			_, err := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, write(db, msg, nil) })(msg)
			require.OK(t, err)
			msg.Ack()
		}

		awaitFinished(t, db, "e1", "e2", "e3")
		db.RequireOnce(t, "e1", "e2", "e3")
	}))

	testdb.ForEachDialect(t, "waits while nothing is stored, and can be closed", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := startBacklog(t, db.New(t))
		require.OK(t, closeAsync(t, p.subscriber))

		if msg := require.Await(t, "the end of the messages", p.messages); msg != nil {
			t.Errorf("got message %q", msg.UUID)
		}
	}))
}

func TestForget(t *testing.T) {
	t.Parallel()

	event := func(id string) inbox.Event { return inbox.Event{Consumer: billing, Source: orders, ID: id} }

	testdb.ForEachDialect(t, "removes a stored message, and its next delivery is a new event", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever)
		p.store(t, "e1")
		p.next(t).Nack()
		awaitRelease(t, db, "e1")

		known, err := p.Forget(t.Context(), event("e1"))
		require.OK(t, err)
		require.Equal(t, "known", known, true)
		requireRecorded(t, db, 0)
		require.Equal(t, "messages", unfinished(t, db), 0)

		known, err = p.Forget(t.Context(), event("e1"))
		require.OK(t, err)
		require.Equal(t, "known", known, false)

		p.store(t, "e1")

		msg := p.next(t)
		require.Equal(t, "attempts", stored(t, db, "e1").attempts, 1)
		require.OK(t, write(db, msg, nil))
		msg.Ack()
		awaitFinished(t, db, "e1")
		db.RequireOnce(t, "e1")
	}))

	testdb.ForEachDialect(t, "ends the lease of a worker", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), safeLease)
		p.store(t, "e1")

		msg := p.next(t)
		_, err := p.Forget(t.Context(), event("e1"))
		require.OK(t, err)
		requireLost(t, msg)
		require.ErrorIs(t, write(db, msg, nil), inbox.ErrLeaseLost)

		p.store(t, "e1") // again, while a handler still has the old message
		again := p.next(t)
		msg.Ack()
		require.OK(t, write(db, again, nil))
		again.Ack()
		awaitFinished(t, db, "e1")
		db.RequireOnce(t, "e1")
	}))

	testdb.ForEachDialect(t, "makes the next message of an ordering key due", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, retryNever)
		p.store(t, "k1", "k2", "k3")
		p.next(t).Nack()
		awaitRelease(t, db, "k1")

		for _, id := range []string{"k1", "k3"} {
			_, err := p.Forget(t.Context(), event(id))
			require.OK(t, err)
		}

		p.requireDispatched(t, "k2")
		p.store(t, "k4")
		p.requireDispatched(t, "k4")
	}))

	testdb.ForEachDialect(t, "lets a completed event be handled again", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))

		for range 2 {
			p.store(t, "e1")
			p.requireDispatched(t, "e1")
			awaitFinished(t, db, "e1")

			known, err := p.Forget(t.Context(), event("e1"))
			require.OK(t, err)
			require.Equal(t, "known", known, true)
		}
	}))
}
