package onfailure_test

import (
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

// startCalls runs a handler under AddHandler. Each call arrives on the channel, and ends when the test acks or nacks
// the message that it has received.
func startCalls(t *testing.T, db *testdb.DB, opts ...inbox.SubscriberOption) (*inbox.Inbox, running.Broker, <-chan *message.Message) {
	t.Helper()

	var (
		ib     = fixture.New(t, db).Inbox
		broker = running.NewBroker()
		calls  = make(chan *message.Message, 100)
		router = running.NewRouter(t)
	)

	// SQLite runs one transaction at a time, so the calls wait in a middleware.
	router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			call := message.NewMessage(msg.UUID, nil)
			calls <- call

			select {
			case <-call.Acked():
				return h(msg)
			case <-call.Nacked():
			case <-t.Context().Done():
			}

			return nil, errors.New("declined")
		}
	})

	opts = append(opts, inbox.WithBackoff(time.Millisecond, time.Millisecond))
	_, err := ib.AddConsumerHandler(router, billing, orders, broker, func(*message.Message) error { return nil }, opts...)
	require.OK(t, err)
	running.Run(t, router)

	return ib, broker, calls
}

func TestARetryAndANewMessageWaitForEachOther(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "unless an option asks for concurrency", func(t *testing.T, db *testdb.DB) {
		_, broker, calls := startCalls(t, db, inbox.WithConcurrency(2))

		broker <- message.NewMessage("a1", nil)
		require.Await(t, "the first attempt", calls).Nack()
		require.Await(t, "the retry", calls)

		broker <- message.NewMessage("b1", nil)
		require.Equal(t, "the call beside the retry", require.Await(t, "another call", calls).UUID, "b1")
	})

	testdb.ForEach(t, testdb.All, "by default", func(t *testing.T, db *testdb.DB) {
		ib, broker, calls := startCalls(t, db)

		broker <- message.NewMessage("a1", nil)
		require.Await(t, "the first attempt", calls).Nack()
		retry := require.Await(t, "the retry", calls)

		broker <- message.NewMessage("b1", nil)

		for range 20 { // a dispatch is much faster than these round trips
			_, err := ib.Stats(t.Context())
			require.OK(t, err)
		}

		require.Equal(t, "calls beside the retry", len(calls), 0)

		retry.Ack()
		require.Equal(t, "the call after the retry", require.Await(t, "the next call", calls).UUID, "b1")
	})
}

// On Watermill's own subscriber, a hung partition stops no other partition.
func TestAHungCallHoldsUpARetryOnlyForAWhileIfTheBrokerDeliversConcurrently(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "by default", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "QuarantineWait", 100*time.Millisecond)
		_, broker, calls := startCalls(t, db)

		broker <- message.NewMessage("hung", nil)
		require.Await(t, "the hung call", calls)

		broker <- message.NewMessage("a1", nil)
		require.Await(t, "the first attempt", calls).Nack()

		retry := require.Await(t, "the retry", calls)
		require.Equal(t, "the retried event", retry.UUID, "a1")
		retry.Ack()

		broker <- message.NewMessage("a2", nil)
		require.Equal(t, "the next event", require.Await(t, "the next call", calls).UUID, "a2")
	})
}

func TestAPausedBacklogRunsInOrderAndOneAtATime(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "by default", func(t *testing.T, db *testdb.DB) {
		require.OK(t, db.New(t).Pause(t.Context(), billing))

		ib, broker, calls := startCalls(t, db)
		ids := running.Numbered("a%d", 10)

		for _, id := range ids {
			broker.DeliverIDs(t, id)
		}

		require.OK(t, ib.Resume(t.Context(), billing))

		for _, id := range ids {
			call := require.Await(t, "the call of "+id, calls)
			require.Equal(t, "the event", call.UUID, id)
			require.Equal(t, "calls beside it", len(calls), 0)
			call.Ack()
		}
	})
}
