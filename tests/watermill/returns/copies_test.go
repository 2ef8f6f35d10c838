package returns_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// delayedCopy has so short a delay that its end often has the same text as the end of the previous delay.
func delayedCopy(msg *message.Message) *message.Message {
	retry := msg.CopyWithContext()
	delay.Message(retry, delay.For(time.Millisecond))

	return retry
}

func TestADelayedCopyIsANewEventForItsConsumer(t *testing.T) {
	t.Parallel()

	type sender func(s *service, msg *message.Message) ([]*message.Message, error)

	senders := map[string]sender{
		"published": func(s *service, msg *message.Message) ([]*message.Message, error) {
			return nil, s.events.Publish("later", delayedCopy(msg))
		},
		"published to its own topic": func(s *service, msg *message.Message) ([]*message.Message, error) {
			return nil, s.events.Publish("orders", delayedCopy(msg))
		},
		"published without metadata": func(s *service, msg *message.Message) ([]*message.Message, error) {
			return nil, s.events.Publish("later", delayedCopy(message.NewMessageWithContext(msg.Context(), msg.UUID, nil)))
		},
		"returned": func(_ *service, msg *message.Message) ([]*message.Message, error) {
			return []*message.Message{delayedCopy(msg)}, nil
		},
		"the message itself": func(_ *service, msg *message.Message) ([]*message.Message, error) {
			delay.Message(msg, delay.For(time.Millisecond))

			return []*message.Message{msg}, nil
		},
	}

	for mode, add := range map[string]func(*service, message.HandlerFunc) error{
		"Middleware": func(s *service, h message.HandlerFunc) error {
			s.router.AddHandler("billing", "orders", s.orders, "later", s.events, h).AddMiddleware(s.Inbox.Middleware)

			return nil
		},
		"AddHandler": func(s *service, h message.HandlerFunc) error {
			_, err := s.Inbox.AddHandler(s.router, "billing", "orders", s.orders, "later", s.events, h)

			return err
		},
	} {
		for name, send := range senders {
			t.Run(mode+"/"+name, func(t *testing.T) {
				t.Parallel()

				const retries = 3

				var calls, mails atomic.Int32

				s, mailer := newService(t), running.NewBroker()

				require.OK(t, add(s, func(msg *message.Message) ([]*message.Message, error) {
					if calls.Add(1) <= retries {
						return send(s, msg)
					}

					return nil, s.Write(msg.Context(), msg.UUID)
				}))
				s.router.AddConsumerHandler("mailer", "orders", mailer, func(*message.Message) error {
					mails.Add(1)

					return nil
				}).AddMiddleware(s.Inbox.Middleware)
				running.Run(t, s.router)

				for n := range retries + 1 {
					msg := message.NewMessage("e1", nil)
					if n > 0 {
						msg = awaitPublished(t, s.broker, n)
					}

					for range 2 {
						require.Equal(t, "billing's ack", deliver(t, s.orders, msg), true)
						require.Equal(t, "the mailer's ack", deliver(t, mailer, msg), true)
					}
				}

				require.Eventually(t, "the charge", func() bool { return s.Effects(t)["e1"] > 0 })
				s.RequireOnce(t, "e1")
				require.Equal(t, "calls", calls.Load(), retries+1)
				require.Equal(t, "mails", mails.Load(), 1)
			})
		}
	}
}

func TestACopyWithoutANewDelayStaysADuplicate(t *testing.T) {
	t.Parallel()

	s := newService(t)
	s.router.AddConsumerHandler("billing", "orders", s.orders, func(msg *message.Message) error {
		return errors.Join(s.Write(msg.Context(), msg.UUID), s.events.Publish("audit", msg.CopyWithContext()))
	}).AddMiddleware(s.Inbox.Middleware)
	running.Run(t, s.router)

	due := message.NewMessage("e2", nil)
	due.Metadata.Set(delay.DelayedForKey, "1s")
	due.Metadata.Set(delay.DelayedUntilKey, time.Now().UTC().Format(time.RFC3339))

	// A new delay of the same length would have the same metadata as these two delays.
	short, early := message.NewMessage("e3", nil), message.NewMessage("e4", nil)
	delay.Message(short, delay.For(time.Millisecond))
	delay.Message(early, delay.For(time.Hour))

	for i, msg := range []*message.Message{short, early, message.NewMessage("e1", nil), due} {
		deliver(t, s.orders, msg)
		require.Equal(t, "the replay's ack", deliver(t, s.orders, awaitPublished(t, s.broker, i+1)), true)
	}

	s.RequireOnce(t, "e1", "e2", "e3", "e4")
}

// The first attempt delays its own message and then fails, so Retry passes the changed message to the second attempt.
func TestAFailedRetryDoesNotChangeItsEvent(t *testing.T) {
	t.Parallel()

	var calls atomic.Int32

	s := newService(t)
	s.router.AddConsumerHandler("billing", "orders", s.orders, func(msg *message.Message) error {
		if calls.Add(1) > 1 {
			return s.Write(msg.Context(), msg.UUID)
		}

		delay.Message(msg, delay.For(time.Millisecond))

		return errors.Join(s.events.Publish("later", msg), errors.New("the database is busy"))
	}).AddMiddleware(inbox.FailuresOnly(nil), middleware.Retry{MaxRetries: 1}.Middleware, s.Inbox.Middleware)
	running.Run(t, s.router)

	for range 2 {
		require.Equal(t, "the ack", deliver(t, s.orders, message.NewMessage("e1", nil)), true)
	}

	s.RequireOnce(t, "e1")
	require.Equal(t, "published messages", len(s.broker.Messages()), 0)
}
