package modes_test

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A service moves from same-transaction mode to store-then-process, and its broker redelivers everything.
func TestMovingToStoreThenProcess(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "does not run handlers again for events that were handled before", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		before := w.deploy(t, sameTx)
		before.deliver(t, "order-1", "order-2")
		before.stop(t)

		after := w.deploy(t, stored)
		after.deliver(t, "order-1", "order-2", "order-3")

		w.awaitDone(t, "order-1", "order-2", "order-3")
		require.Equal(t, "runs", w.runs.of("order-1"), 1)
	}))

	testdb.ForEachDialect(t, "does not run handlers without a publisher again, if they returned messages before", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		before := w.deploy(t, sameTx)
		before.deliver(t, "order-1")
		before.stop(t)

		after := w.deploy(t, storedPlain, handling(byInTx(db)), func(s *serviceSetup) {
			s.pub, s.outside = nil, []message.HandlerMiddleware{inbox.RecordErrors}
		})
		after.deliver(t, "order-1", "order-2")

		require.Eventually(t, "the other one is handled", func() bool { return len(w.Effects(t)) == 2 })
		w.AwaitOnce(t, "order-1", "order-2")
		require.Equal(t, "runs", w.runs.of("order-1"), 1)
	}))

	// Report: MassTransit 4990, where an outgoing message was not published after a crash.
	testdb.ForEachDialect(t, "publishes outputs that were committed and not published", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		before := w.deploy(t, sameTx, notPublishing)
		before.send(t, "order-1", "order-2")
		require.Eventually(t, "both are committed", func() bool { return len(w.Effects(t)) == 2 })
		before.stop(t)

		after := w.deploy(t, stored)
		after.deliver(t, "order-1", "order-2")

		w.awaitDone(t, "order-1", "order-2")
		require.Equal(t, "runs", w.runs.of("order-1"), 1)
	}))

	testdb.ForEachDialect(t, "publishes such outputs even if publishing fails again and the service moves back", migrated(func(
		t *testing.T, db *testdb.DB,
	) {
		w := newWorld(t, db)

		for _, m := range []mode{sameTx, stored, sameTx, stored} {
			d := w.deploy(t, m, notPublishing)
			d.send(t, "order-1")
			require.Eventually(t, "it is committed", func() bool { return len(w.Effects(t)) == 1 })
			d.stop(t)
		}

		after := w.deploy(t, storesFailures)
		after.deliver(t, "order-1")

		w.awaitDone(t, "order-1")
		require.Equal(t, "runs", w.runs.of("order-1"), 1)
	}))

	testdb.ForEachDialect(t, "handles events that have failed before, or were being handled", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		handler := byTx(db)
		before := w.deploy(t, sameTx, handling(func(msg *message.Message) ([]*message.Message, error) {
			if msg.Metadata.Get("event_id") == "order-2" {
				<-msg.Context().Done()
			}

			outputs, err := handler(msg)

			return outputs, errors.Join(err, errors.New("not today"))
		}))
		before.send(t, "order-1")
		require.Eventually(t, "order-1 runs", func() bool { return w.runs.of("order-1") > 0 })
		before.send(t, "order-2") // on SQLite, its handler blocks the only writer
		require.Eventually(t, "order-2 runs", func() bool { return w.runs.of("order-2") > 0 })
		before.stop(t)
		w.RequireOnce(t)

		after := w.deploy(t, stored)
		after.deliver(t, "order-1", "order-2")

		w.awaitDone(t, "order-1", "order-2")
	}))

	// The old mode is handling the event when the new one receives it.
	testdb.ForEachDialect(t, "waits for events that the old mode is handling", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		begun, proceed := make(chan struct{}, 1), make(chan struct{})
		handler := byTx(db)
		before := w.deploy(t, sameTx, handling(func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := handler(msg)
			begun <- struct{}{}
			<-proceed

			return outputs, err
		}))
		handled := before.send(t, "order-1")
		require.Await(t, "the old mode", begun)

		after := w.deploy(t, stored)
		delivered := after.send(t, "order-1")
		require.Eventually(t, "the new mode waits", func() bool { return after.DB.Stats().InUse >= 2 })
		close(proceed)
		require.Await(t, "the ack of the old mode", handled)
		require.Await(t, "the ack of the new mode", delivered)

		w.awaitDone(t, "order-1")
		require.Equal(t, "runs", w.runs.of("order-1"), 1)
	}))
}
