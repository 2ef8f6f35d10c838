package publishing_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func resendingSoon(d *timing.Durations) {
	d.Forget, d.Resend, d.Publish = 10*time.Millisecond, 150*time.Millisecond, time.Hour
}

func TestRunPublishesWhenNoRedeliveryComes(t *testing.T) {
	t.Parallel()

	withTiming(t, resendingSoon, "after SIGKILL", func(t *testing.T, s *service) {
		crashInPublish(t, s.DB, true)
		fixture.StartUpkeep(t, s.Inbox)

		s.awaitForgotten(t)
		require.OK(t, s.Handle("e1", mustNotRun))
		s.broker.require(t, "paid:1")
	})

	withTiming(t, resendingSoon, "after a PoisonQueue has taken the events, in their order", func(t *testing.T, s *service) {
		ids := running.Numbered("e%d", 5)
		accept := s.broker.refuseUntil(ids...)

		source := s.consume(t, mode{}, func(msg *message.Message) error { return s.publish(msg.Context(), msg.UUID) }, newPoisonQueue(t))
		for _, id := range ids {
			s.finish(t, source, id)
			s.awaitNextMillisecond(t)
		}

		fixture.StartUpkeep(t, s.Inbox)
		require.Eventually(t, "two failed passes", func() bool { return s.broker.refusals() >= len(ids)+2 })
		accept()
		s.awaitForgotten(t)

		s.broker.require(t, running.Numbered("paid:e%d", len(ids))...)
		require.Equal(t, "log lines", s.Log.Count("resend-failed"), 1)
	})

	withTiming(t, resendingSoon, "in a process that has the publisher, and does not do the upkeep", func(t *testing.T, s *service) {
		s.leaveUnsent(t, "1")

		tool, other := newServiceWithoutPublisher(t, s.DB), newService(t, s.DB)
		fixture.StartUpkeep(t, tool.Inbox)
		require.Eventually(t, "the lease", func() bool {
			return s.Int(t, "SELECT count(*) FROM "+s.Table("inbox_upkeep")+" WHERE duty = 'lead'") == 1
		})
		fixture.StartUpkeep(t, other.Inbox)

		s.awaitForgotten(t)
		other.broker.require(t, "paid:1")
	})

	withTiming(t, resendingSoon, "returned messages whose named publisher has failed", func(t *testing.T, s *service) {
		s.broker.refuse("invoice", 1)
		require.Equal(t, "acked", deliver(t, s.route(t, s.events, returnInvoice), "e1"), false)
		require.OK(t, s.events.Close())

		other := newService(t, s.DB)
		fixture.StartUpkeep(t, other.Inbox)
		s.awaitForgotten(t)
		other.broker.require(t, "invoices:invoice")
	})

	withTiming(t, resendingSoon, "past a refused message, but not for a stored message", func(t *testing.T, s *service) {
		s.broker.before = func(msg *message.Message) error {
			if payload := string(msg.Payload); payload != "small" {
				return errors.New("message too large")
			}

			return nil
		}

		later := inbox.WithBackoff(time.Hour, time.Hour)
		deliver(t, s.consume(t, mode{stored: true, options: []inbox.SubscriberOption{later}}, func(msg *message.Message) error {
			return s.publish(msg.Context(), "stored")
		}), "e1")
		require.Eventually(t, "the first attempt", func() bool { return s.broker.refusals() == 1 })

		down := newService(t, s.DB)
		down.broker.refuseUntil("large", "small")

		for _, payload := range []string{"large", "small"} {
			s.awaitNextMillisecond(t)
			require.ErrorIs(t, down.Handle(payload, func(ctx context.Context) error { return down.publish(ctx, payload) }), errBrokerDown)
		}

		stop := fixture.StartUpkeep(t, s.Inbox)
		require.Eventually(t, "the small message", func() bool { return slices.Equal(s.broker.all(), []string{"paid:small"}) })
		stop()

		s.broker.mu.Lock()
		defer s.broker.mu.Unlock()

		for _, msg := range s.broker.refused[1:] {
			require.Equal(t, "message that Run tried", string(msg.Payload), "large")
		}
	})
}

// awaitNextMillisecond separates two commits on SQLite, whose clock is no finer.
func (s *service) awaitNextMillisecond(t *testing.T) {
	t.Helper()

	if s.Engine.Dialect == inbox.SQLite {
		start := time.Now()
		require.Eventually(t, "the next millisecond", func() bool { return time.Since(start) > time.Millisecond })
	}
}

func TestAFailingTopicHoldsBackOnlyItself(t *testing.T) {
	t.Parallel()

	announce := func(s *service, ctx context.Context) error {
		return errors.Join(s.events.Publish("analytics", newMessage(ctx, "a1")), s.publish(ctx, "1"), s.events.Publish("analytics", newMessage(ctx, "a2")))
	}

	testdb.ForEachDialect(t, "and another process sends only the rest", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.broker.refuseUntil("a1")

		for range 3 {
			require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error { return announce(s, ctx) }), errBrokerDown)
		}

		s.broker.require(t, "paid:1")
		require.OK(t, s.events.Close())

		other := newService(t, db)
		require.OK(t, other.Handle("e1", mustNotRun))
		other.broker.require(t, "analytics:a1", "analytics:a2")
	})

	withTiming(t, resendingSoon, "a PoisonQueue passes the returned messages on", func(t *testing.T, s *service) {
		accept := s.broker.refuseUntil("a1")

		s.finish(t, s.route(t, s.events, func(msg *message.Message) ([]*message.Message, error) {
			return []*message.Message{newMessage(msg.Context(), "invoice")}, announce(s, msg.Context())
		}, newPoisonQueue(t)), "e1")
		s.broker.require(t, "paid:1", "invoices:invoice")

		accept()
		fixture.StartUpkeep(t, s.Inbox)
		s.awaitForgotten(t)
		s.broker.require(t, "paid:1", "invoices:invoice", "analytics:a1", "analytics:a2")
	})

	onOneDialect(t, "AddHandler publishes the returned messages, and retries the rest", func(t *testing.T, s *service) {
		source, router := running.NewBroker(), message.NewDefaultRouter(nil)
		accept := s.broker.refuseUntil("a1")

		_, err := s.Inbox.AddHandler(router, "billing", "orders", source, "invoices", s.broker, func(msg *message.Message) ([]*message.Message, error) {
			return []*message.Message{newMessage(msg.Context(), "invoice")}, announce(s, msg.Context())
		}, inbox.WithBackoff(time.Millisecond, 10*time.Millisecond))
		require.OK(t, err)
		running.Run(t, router)

		deliver(t, source, "e1")
		require.Eventually(t, "retries", func() bool { return s.broker.refusals() >= 3 })
		s.broker.require(t, "paid:1", "invoices:invoice")

		accept()
		s.AwaitEmptyQueue(t)
		s.awaitForgotten(t)
		s.broker.require(t, "paid:1", "invoices:invoice", "analytics:a1", "analytics:a2")
	})
}

func TestAMessageThatIsAlwaysRejected(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		rejection error
		overtake  time.Duration
	}{
		"with an error of its own":    {errors.New("invalid input syntax for type json"), time.Hour},
		"with the error of an outage": {errBrokerDown, time.Second},
	} {
		durations := func(d *timing.Durations) {
			resendingSoon(d)
			d.Overtake = c.overtake
		}

		withTiming(t, durations, name+" lets later messages go out in order", func(t *testing.T, s *service) {
			accept := s.broker.refuseUntil("1", "2", "3")
			outage := s.broker.before

			s.broker.before = func(msg *message.Message) error {
				if string(msg.Payload) == "bad" {
					return c.rejection
				}

				return outage(msg)
			}

			for _, id := range []string{"bad", "1", "2", "3"} {
				require.ErrorNames(t, s.Handle(id, func(ctx context.Context) error { return s.publish(ctx, id) }), "stay saved")
				s.awaitNextMillisecond(t)
			}

			stop := fixture.StartUpkeep(t, s.Inbox)
			require.Eventually(t, "failed passes", func() bool { return s.broker.refusals() >= 10 })
			stop()

			for _, w := range s.WaitingOutputs(t)[1:] {
				require.ErrorNames(t, errors.New(w.LastError), errBrokerDown.Error())
			}

			accept()
			fixture.StartUpkeep(t, s.Inbox)
			require.Eventually(t, "the good messages", func() bool { return fixture.CountWaiting(t, s.DB) == 1 })
			s.broker.require(t, "paid:1", "paid:2", "paid:3")
		})
	}
}

func TestWithoutThePlugin(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "the same program leaves the messages of a live consumer alone", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Resend, d.Silence = time.Hour, time.Hour })

		billing := newService(t, db)
		billing.leaveUnsent(t, "invoice")

		fixture.StartUpkeep(t, billing.Inbox)
		require.Eventually(t, "a heartbeat", func() bool {
			processes, err := billing.Inbox.Processes(t.Context())

			return err == nil && len(processes) == 1
		})

		db.SetTiming(t, resendingSoon)

		shipping := newService(t, db, fixture.Consumer("shipping"))
		shipping.leaveUnsent(t, "label")

		fixture.StartUpkeep(t, shipping.Inbox)
		require.Eventually(t, "a message", func() bool { return len(shipping.broker.all()) > 0 })
		shipping.broker.require(t, "paid:label")
	})
}

func TestAMessageThatHasGoneOutDoesNotWait(t *testing.T) {
	t.Parallel()

	withTiming(t, resendingSoon, "after a PoisonQueue has passed it to the broker's own publisher", func(t *testing.T, s *service) {
		s.broker.refuse("1", 1)
		s.finish(t, s.route(t, s.broker, func(msg *message.Message) ([]*message.Message, error) {
			return []*message.Message{newMessage(msg.Context(), "invoice")}, s.publish(msg.Context(), "1")
		}, newPoisonQueue(t)), "e1")

		fixture.StartUpkeep(t, s.Inbox)
		s.awaitForgotten(t)
		s.broker.require(t, "invoices:invoice", "paid:1")
	})

	onOneDialect(t, "after a failure behind a middleware that copies it", func(t *testing.T, s *service) {
		s.broker.refuse("invoice", 1)
		s.finish(t, s.route(t, s.broker, returnInvoice, func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				outputs, err := h(msg)

				return []*message.Message{outputs[0].Copy()}, err
			}
		}), "e1")

		fixture.DeletePublished(t, s.Inbox)
		require.Equal(t, "rows that wait", fixture.CountWaiting(t, s.DB), 0)
	})
}
