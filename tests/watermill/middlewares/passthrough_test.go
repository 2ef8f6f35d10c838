package middlewares_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

type noteKey struct{}

// Timeout follows the inbox, and leaves a cancelled context on the message.
func TestAMessageThatTheInboxPassesThroughKeepsALiveContext(t *testing.T) {
	t.Parallel()

	type adder func(t *testing.T, s *station, h message.NoPublishHandlerFunc)

	plainly := func(_ *testing.T, s *station, h message.NoPublishHandlerFunc) {
		s.AddConsumerHandler("billing", orders, s.pubsub, h)
	}
	withAddHandler := func(t *testing.T, s *station, h message.NoPublishHandlerFunc) {
		_, err := s.ib.AddConsumerHandler(s.Router, "billing", orders, s.pubsub, h, inbox.WithoutOrder())
		require.OK(t, err)
	}
	withSubscriber := func(t *testing.T, s *station, h message.NoPublishHandlerFunc) {
		sub, err := s.ib.Subscriber("billing", s.pubsub)
		require.OK(t, err)
		s.AddConsumerHandler("billing", orders, sub, h)
	}

	direct := func(ib *inbox.Inbox) message.HandlerMiddleware { return ib.Middleware }
	picked := func(ib *inbox.Inbox) message.HandlerMiddleware {
		return inbox.Pick(func(*message.Message) (*inbox.Inbox, error) { return ib, nil })
	}
	plainOnly := func(ib *inbox.Inbox) message.HandlerMiddleware { return inbox.PlainOnly(ib.Middleware) }

	for name, c := range map[string]struct {
		excluded string
		add      adder
		inbox    func(ib *inbox.Inbox) message.HandlerMiddleware
		isNested bool // the router has the inbox a second time, in front
	}{
		"WithoutHandlers":                  {"billing", plainly, direct, false},
		"WithoutHandlers under Pick":       {"billing", plainly, picked, false},
		"WithoutHandlers under AddHandler": {"billing", withAddHandler, direct, false},
		"AddHandler":                       {"other", withAddHandler, direct, false},
		"PlainOnly":                        {"other", withSubscriber, plainOnly, false},
		"a second Middleware":              {"other", plainly, direct, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s, seen, ended := newStation(t, inbox.WithoutHandlers(c.excluded)), make(chan []any, 1), make(chan (<-chan struct{}), 1)

			if c.isNested {
				s.AddMiddleware(s.ib.Middleware)
			}

			var first sync.Once

			inFront := func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					outputs, err := h(msg)
					ctx := msg.Context()
					first.Do(func() { seen <- []any{ctx.Err(), context.Cause(ctx), ctx.Value(noteKey{})} })

					return outputs, err
				}
			}

			s.AddMiddleware(inFront, c.inbox(s.ib), middleware.Timeout(require.Patience))
			c.add(t, s, func(msg *message.Message) error {
				ended <- msg.Context().Done()
				msg.SetContext(context.WithValue(msg.Context(), noteKey{}, "note"))

				return nil
			})
			s.run(t)
			s.publish(t, newOrder("e1"))

			require.Equal(t, "error, cause and value", require.Await(t, "the message", seen), []any{nil, nil, "note"})
			require.Await(t, "the end of the context that the handler has got", <-ended)
		})
	}
}

func TestALeftOutHandlerIsRetriedWithALiveContext(t *testing.T) {
	t.Parallel()

	const failures = 100 // a lookup in the context must not get twice as slow with each retry

	for name, fail := range map[string]func() error{
		"after an error": func() error { return errors.New("refused") },
		"after a panic":  func() error { panic("refused") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var (
				s     = newStation(t, inbox.WithoutHandlers("billing"))
				l     log
				calls int
			)

			s.AddMiddleware(l.middleware, middleware.Retry{MaxRetries: failures, MaxInterval: time.Microsecond}.Middleware,
				middleware.Recoverer, s.ib.Middleware, middleware.Timeout(require.Patience))
			s.AddConsumerHandler("billing", orders, s.pubsub, func(msg *message.Message) error {
				if calls++; calls <= failures {
					return fail()
				}

				return context.Cause(msg.Context())
			})
			s.run(t)
			s.publish(t, newOrder("e1"))

			require.Equal(t, "deliveries", l.deliveries(), []error{nil})
		})
	}
}
