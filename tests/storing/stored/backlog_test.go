package stored_test

import (
	"testing"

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
		after := start(t, ib)

		for range 3 {
			msg := after.next(t)
			require.OK(t, writeInMiddleware(ib, db, msg))
			msg.Ack()
		}

		awaitOnce(t, db, "e1", "e2", "e3")
	}))

	testdb.ForEachDialect(t, "waits while nothing is stored, and can be closed", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		require.OK(t, closeAsync(t, p.subscriber))
		requireEnd(t, p.messages)
	}))
}

func TestForget(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "removes a stored message, and its next delivery is a new event", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever)
		p.store(t, "e1")
		p.next(t).Nack()
		awaitRelease(t, db, "e1")

		require.Equal(t, "known", p.forget(t, "e1"), true)
		requireRecorded(t, db, 0)
		require.Equal(t, "messages", unfinished(t, db), 0)

		require.Equal(t, "known", p.forget(t, "e1"), false)

		msg := p.receive(t, "e1")
		require.Equal(t, "attempts", stored(t, db, "e1").attempts, 1)
		writeAndAck(t, db, msg)
		awaitOnce(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "ends the lease of a worker", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), safeLease)
		msg := p.receive(t, "e1")
		p.forget(t, "e1")
		requireLost(t, msg)
		require.ErrorIs(t, write(db, msg, nil), inbox.ErrLeaseLost)

		p.store(t, "e1") // again, while a handler still has the old message
		again := p.next(t)
		msg.Ack()
		writeAndAck(t, db, again)
		awaitOnce(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "makes the next message of an ordering key due", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, retryNever)
		p.store(t, "k1", "k2", "k3")
		p.next(t).Nack()
		awaitRelease(t, db, "k1")

		p.forget(t, "k1")
		p.forget(t, "k3")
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

			require.Equal(t, "known", p.forget(t, "e1"), true)
		}
	}))
}
