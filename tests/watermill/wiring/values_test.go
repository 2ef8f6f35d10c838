package wiring_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

type statusKey struct{}

// setStatus answers through the message's context, as a handler behind watermill-http does.
func (s *service) setStatus(msg *message.Message) error {
	msg.SetContext(context.WithValue(msg.Context(), statusKey{}, 422+int(s.calls.Load())))

	return s.failing(1)(msg)
}

func TestValuesThatAHandlerSetsReachTheCodeInFrontOfIt(t *testing.T) {
	t.Parallel()

	for name, start := range map[string]func(t *testing.T, s *service){
		"Middleware": func(t *testing.T, s *service) {
			s.startManually(t, s.setStatus, s.Inbox.Middleware, middleware.Timeout(time.Hour))
		},
		"AddHandler": func(t *testing.T, s *service) { s.start(t, s.setStatus) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			type view struct {
				status        any
				ended, withTx bool
			}

			s, views := newService(t), make(chan view, 2)
			s.router.AddMiddleware(retry, func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					outputs, err := h(msg)
					_, withTx := inbox.TxFromContext(msg.Context())
					views <- view{msg.Context().Value(statusKey{}), context.Cause(msg.Context()) != nil, withTx}

					return outputs, err
				}
			})
			start(t, s)
			s.deliver(t, "e1")
			s.AwaitOnce(t, "e1")
			require.Equal(t, "after a failure and a success", []view{<-views, <-views}, []view{{status: 422}, {status: 423}})
			s.Log.RequireWarnings(t)
		})
	}
}
