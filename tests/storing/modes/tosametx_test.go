package modes_test

import (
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

var errNotToday = errors.New("not today")

// hoard stores events with a service that handles none of them.
func (w *world) hoard(t *testing.T, ids ...string) {
	t.Helper()

	begun, proceed := make(chan struct{}, 1), make(chan struct{})
	d := w.deploy(t, storedPlain, withSubscriber(inbox.WithConcurrency(1)), func(s *serviceSetup) {
		s.pub = nil
		s.handle = func(msg *message.Message) ([]*message.Message, error) {
			begun <- struct{}{}
			<-proceed

			return nil, inbox.InTx(msg.Context(), func(*sql.Tx) error { return inbox.ErrSkip })
		}
	})
	d.deliver(t, "busy")
	require.Await(t, "the handler", begun)
	d.deliver(t, ids...)

	closed := running.Go(d.router.Close)
	require.Eventually(t, "it is closing", d.acks.unsubscribed.Load)
	close(proceed)
	require.OK(t, require.Await(t, "the end", closed))
	require.Equal(t, "left over", d.stats(t), inbox.ConsumerStats{Consumer: billing, Received: int64(len(ids))})
	w.RequireOnce(t)
}

// A service moves from store-then-process to same-transaction mode while messages are stored.
func TestMovingToSameTransaction(t *testing.T) {
	t.Parallel()

	ids := []string{"order-1", "order-2", "order-3"}

	// The broker has forgotten this event, so only the backlog can publish its outputs.
	testdb.ForEachDialect(t, "publishes outputs that were committed and not published, which Stats counts", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		before := w.deploy(t, stored, notPublishing)
		before.deliver(t, "order-1")
		require.Eventually(t, "it is committed", func() bool { return len(w.Effects(t)) == 1 })
		before.stop(t)

		if before.stats(t) == (inbox.ConsumerStats{}) {
			t.Error("there seems to be nothing left to do")
		}

		after := w.deploy(t, storesFailures)
		w.awaitDone(t, "order-1")
		require.Equal(t, "stats", after.stats(t), inbox.ConsumerStats{})
	}))

	testdb.ForEachDialect(t, "handles stored messages with a backlog, without redelivery", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		w.hoard(t, ids...)
		w.deploy(t, storesFailures)

		w.awaitDone(t, ids...)
	}))

	testdb.ForEachDialect(t, "handles messages once that come from the backlog and by redelivery", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		w.hoard(t, ids...)
		after := w.deploy(t, storesFailures)

		for range 3 {
			after.deliver(t, ids...)
		}

		w.awaitDone(t, ids...)
	}))

	// Report: Wolverine 587, where recovery dispatched a message that was still being handled.
	for name, old := range map[string]struct {
		mode    mode
		handler func(*testdb.DB) message.HandlerFunc
	}{"in InTx": {storedPlain, byInTx}, "under the middleware": {stored, byTx}} {
		testdb.ForEachDialect(t, "does not touch what a worker of the old mode is handling, "+name, migrated(func(t *testing.T, db *testdb.DB) {
			w := newWorld(t, db)
			h := old.handler(db)
			begun, proceed := make(chan struct{}, 1), make(chan struct{})
			before := w.deploy(t, old.mode, handling(
				func(msg *message.Message) ([]*message.Message, error) {
					begun <- struct{}{}
					<-proceed

					return h(msg)
				}), func(s *serviceSetup) { s.pub = nil })
			before.deliver(t, "order-1")
			require.Await(t, "the old mode", begun)

			after := w.deploy(t, sameTx)
			delivered := after.send(t, "order-1")

			if name == "in InTx" { // here, no transaction is open
				require.Await(t, "the ack of the new mode", delivered)
			}

			close(proceed)
			require.Await(t, "the ack of the new mode", delivered)

			w.AwaitOnce(t, "order-1")
			require.Equal(t, "runs", w.runs.of("order-1"), 1)
		}))
	}
}

// A redelivery in same-transaction mode must not override what store-then-process has decided about a message.
func TestRedeliveryTakesOverNothing(t *testing.T) {
	t.Parallel()

	failing := handling(func(msg *message.Message) ([]*message.Message, error) {
		if msg.Metadata.Get("event_id") == "order-1" {
			return nil, errNotToday
		}

		<-msg.Context().Done()

		return nil, errNotToday
	})

	for name, test := range map[string]struct {
		options []inbox.SubscriberOption
		deliver []string
		left    inbox.ConsumerStats
		again   string // must not run
	}{
		"that waits for its next attempt": {
			options: []inbox.SubscriberOption{inbox.WithBackoff(time.Hour, time.Hour)},
			deliver: []string{"order-1"}, left: inbox.ConsumerStats{Waiting: 1}, again: "order-1",
		},
		"that is dead": {
			options: []inbox.SubscriberOption{inbox.WithMaxAttempts(1)},
			deliver: []string{"order-1"}, left: inbox.ConsumerStats{Dead: 1}, again: "order-1",
		},
		"that waits behind another one with its ordering key": {
			options: []inbox.SubscriberOption{
				inbox.WithBackoff(time.Hour, time.Hour), inbox.WithOrderingKey(func(*message.Message) string { return "customer" }),
			},
			deliver: []string{"order-1", "order-2"}, left: inbox.ConsumerStats{Waiting: 1, Received: 1}, again: "order-2",
		},
	} {
		testdb.ForEachDialect(t, name, migrated(func(t *testing.T, db *testdb.DB) {
			w := newWorld(t, db)
			before := w.deploy(t, stored, withSubscriber(test.options...), failing)
			for _, id := range test.deliver {
				before.deliver(t, id)
			}

			left := test.left
			left.Consumer = billing
			require.Eventually(t, "the outcome is decided", func() bool { return before.stats(t) == left })
			before.stop(t)

			runs := w.runs.of(test.again)
			after := w.deploy(t, sameTx)
			after.deliver(t, test.again)

			require.Equal(t, "runs", w.runs.of(test.again), runs)
			require.Equal(t, "left", after.stats(t), left)
			w.RequireOnce(t)
		}))
	}
}
