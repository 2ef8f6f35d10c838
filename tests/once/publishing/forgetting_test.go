package publishing_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// neverSaving leaves the deletion to Publisher.Close, so a test sees what the process alone remembers.
func neverSaving(d *timing.Durations) { d.Forget, d.Publish = time.Hour, time.Hour }

// withTiming runs a test on a service of each dialect whose durations are changed.
func withTiming(t *testing.T, change func(*timing.Durations), sentence string, test func(t *testing.T, s *service)) {
	t.Helper()
	testdb.ForEachDialect(t, sentence, func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, change)
		test(t, newService(t, db))
	})
}

func (s *service) publishAndReturn(msg *message.Message) ([]*message.Message, error) {
	return []*message.Message{newMessage(msg.Context(), "invoice")}, s.publish(msg.Context(), "1")
}

func TestADuplicatePublishesNothing(t *testing.T) {
	t.Parallel()

	withTiming(t, neverSaving, "at once in the same process, also beside the first delivery", func(t *testing.T, s *service) {
		source := s.route(t, s.broker, s.publishAndReturn)

		source.DeliverIDs(t, slices.Repeat([]string{"e1"}, 6)...)

		s.broker.require(t, "paid:1", "invoices:invoice")
		require.Equal(t, "rows before Close", s.Count(t, "inbox_outputs"), 1)
		require.OK(t, s.events.Close())
		require.Equal(t, "rows after Close", s.Count(t, "inbox_outputs"), 0)
	})

	testdb.ForEach(t, testdb.All, "in another process, without Run", withService(func(t *testing.T, s *service) {
		s.finish(t, s.route(t, s.broker, s.publishAndReturn), "e1")
		s.awaitForgotten(t)

		other := newService(t, s.DB)
		other.finish(t, other.route(t, other.broker, other.publishAndReturn), "e1")
		other.broker.require(t)
	}))

	for _, m := range modes {
		onOneDialect(t, m.name, func(t *testing.T, s *service) {
			source := s.consume(t, m, func(msg *message.Message) error { return s.publish(msg.Context(), "1") })

			for range 3 {
				s.finish(t, source, "e1")
			}

			s.awaitForgotten(t)
			s.broker.require(t, "paid:1")
		})
	}

	onOneDialect(t, "except for the reply to a request", func(t *testing.T, s *service) {
		request := func(s *service) {
			msg := message.NewMessage("e1", nil)
			msg.Metadata.Set(identity.OperationKey, "op")

			require.OK(t, fixture.Handle(s.Inbox, msg, func(ctx context.Context) error {
				reply := newMessage(ctx, "reply")
				reply.Metadata.Set(identity.OperationKey, "op")

				return errors.Join(s.publish(ctx, "1"), s.events.Publish("replies", reply))
			}))
		}

		request(s)
		request(s)
		s.broker.require(t, "paid:1", "replies:reply", "replies:reply")
		require.OK(t, s.events.Close())

		other := newService(t, s.DB)
		request(other)
		other.broker.require(t, "replies:reply")
		s.awaitPurged(t)
	})

	withTiming(t, neverSaving, "nor under its former identity", func(t *testing.T, s *service) {
		renamed := newService(t, s.DB, inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.Consumer = "charging"

			return ev, true
		}))

		require.OK(t, renamed.Handle("e1", func(ctx context.Context) error { return renamed.publish(ctx, "1") }))
		require.Equal(t, "rows with the copy", s.Count(t, "inbox_outputs"), 2)
		require.OK(t, renamed.events.Close())
		require.Equal(t, "rows", s.Count(t, "inbox_outputs"), 0)
	})
}

// awaitPurged waits until the retention has deleted all events, which it does only if no outputs wait.
func (s *service) awaitPurged(t *testing.T) {
	t.Helper()
	require.Eventually(t, "the purge", func() bool {
		_, err := s.Inbox.Purge(t.Context(), 0)
		require.OK(t, err)

		return s.Count(t, "inbox")+s.Count(t, "inbox_outputs") == 0
	})
}

func TestForgettingLosesNothing(t *testing.T) {
	t.Parallel()

	withTiming(t, neverSaving, "a late deletion spares the outputs of the event's next commit", func(t *testing.T, s *service) {
		require.OK(t, s.Handle("e1", func(ctx context.Context) error { return s.publish(ctx, "first") }))

		_, err := s.Inbox.Forget(t.Context(), inbox.Event{Consumer: "billing", Source: "orders", ID: "e1"})
		require.OK(t, err)

		other := newService(t, s.DB)
		other.leaveUnsent(t, "second")

		require.OK(t, s.events.Close())
		require.OK(t, other.Handle("e1", mustNotRun))
		other.broker.require(t, "paid:second")
	})

	withTiming(t, neverSaving, "the router's nack keeps the returned messages, also from the retention", func(t *testing.T, s *service) {
		s.broker.refuse("invoice", 1)
		require.Equal(t, "acked", deliver(t, s.route(t, s.broker, s.publishAndReturn), "e1"), false)
		require.OK(t, s.events.Close())

		purged, err := s.Inbox.Purge(t.Context(), 0)
		require.OK(t, err)
		require.Equal(t, "purged", purged, 0)

		other := newService(t, s.DB)
		other.finish(t, other.route(t, other.broker, other.publishAndReturn), "e1")
		other.broker.require(t, "invoices:invoice")
		require.Equal(t, "the same message", other.broker.messages[0].Equals(s.broker.refused[0]), true)
	})

	withTiming(t, neverSaving, "an early ack does not count as the router's", func(t *testing.T, s *service) {
		s.broker.refuse("invoice", 1)
		source := s.route(t, s.broker, func(msg *message.Message) ([]*message.Message, error) {
			msg.Ack()

			return returnInvoice(msg)
		})

		deliver(t, source, "e1")
		require.Eventually(t, "the failure", func() bool { return s.broker.refusals() == 1 })
		deliver(t, source, "e1")
		require.Eventually(t, "the invoice", func() bool { return len(s.broker.all()) == 1 })
	})

	withTiming(t, neverSaving, "Retry gets the returned messages again after a later middleware has failed", func(t *testing.T, s *service) {
		failOnce := endOnce(dropAndFail)

		require.Equal(t, "acked", deliver(t, s.route(t, s.broker, returnInvoice, middleware.Retry{MaxRetries: 1}.Middleware, failOnce), "e1"), true)
		s.broker.require(t, "invoices:invoice")
	})

	onOneDialect(t, "a PoisonQueue's ack does not count for an inbox inside a failed handler", func(t *testing.T, s *service) {
		inner := newServiceWithoutPublisher(t, testdb.Open(t, testdb.SQLite))
		source := s.route(t, s.broker, endOnce(dropAndFail)(inner.Inbox.Middleware(returnInvoice)), newPoisonQueue(t))

		s.finish(t, source, "e1")
		s.finish(t, source, "e1")
		s.broker.require(t, "invoices:invoice")
	})

	onOneDialect(t, "a duplicate does not wait for ever for a publisher that hangs", func(t *testing.T, s *service) {
		s.SetTiming(t, func(d *timing.Durations) { d.Publish = time.Millisecond })

		s = newServiceWithoutPublisher(t, s.DB)
		entered, release := make(chan struct{}), make(chan struct{})
		events := fixture.NewPublisher(t, s.Inbox, "events", running.PublisherFunc(func(topic string, messages ...*message.Message) error {
			select {
			case <-entered:
				return s.broker.Publish(topic, messages...)
			default: // the first call hangs, and passes nothing on
				close(entered)
				<-release

				return nil
			}
		}))

		require.OK(t, running.Concurrently(2, func(i int) error {
			if i == 0 {
				return s.Handle("e1", func(ctx context.Context) error { return events.Publish("paid", newMessage(ctx, "1")) })
			}

			defer close(release)
			<-entered

			return s.Handle("e1", mustNotRun)
		}))
		s.broker.require(t, "paid:1")
		s.awaitForgotten(t)
	})
}
