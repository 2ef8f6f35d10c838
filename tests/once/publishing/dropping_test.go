package publishing_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// ending is the end of a middleware: it gets the result of a handler that has succeeded.
type ending func(msg *message.Message, outputs []*message.Message) ([]*message.Message, error)

// endOnce returns a middleware that applies an ending to its first message.
func endOnce(end ending) message.HandlerMiddleware {
	ended := false

	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := h(msg)
			if err != nil || ended {
				return outputs, err
			}

			ended = true

			return end(msg, outputs)
		}
	}
}

func dropAndFail(*message.Message, []*message.Message) ([]*message.Message, error) {
	return nil, errFailed
}

func TestAnAckIsNoProofThatReturnedMessagesAreOut(t *testing.T) {
	t.Parallel()

	poisonQueue, ignoring := newPoisonQueue(t), middleware.NewIgnoreErrors([]error{errFailed}).Middleware

	for name, c := range map[string]struct {
		outer message.HandlerMiddleware
		end   ending
		first []string // published by the first delivery
		waits bool
		again []string // published by the second delivery
	}{
		"PoisonQueue acks after a failure":  {outer: poisonQueue, end: dropAndFail, waits: true, again: []string{"invoices:invoice"}},
		"IgnoreErrors acks after a failure": {outer: ignoring, end: dropAndFail, again: []string{"invoices:invoice"}},
		"a failed middleware has passed the handler's context on": {
			outer: poisonQueue, waits: true, again: []string{"invoices:invoice"},
			end: func(msg *message.Message, outputs []*message.Message) ([]*message.Message, error) {
				outputs[0].SetContext(msg.Context())

				return nil, errFailed
			},
		},
		"a middleware drops them": {
			outer: ignoring, again: []string{"invoices:invoice"},
			end: func(*message.Message, []*message.Message) ([]*message.Message, error) { return nil, nil },
		},
		"but PoisonQueue passes them on": {
			outer: poisonQueue, first: []string{"invoices:invoice"},
			end: func(_ *message.Message, outputs []*message.Message) ([]*message.Message, error) {
				return outputs, errFailed
			},
		},
	} {
		for _, stored := range []bool{false, true} {
			onOneDialect(t, name+map[bool]string{true: ", stored"}[stored], func(t *testing.T, s *service) {
				source, router := running.NewBroker(), message.NewDefaultRouter(nil)

				var subscriber message.Subscriber = source

				if stored {
					var err error

					subscriber, err = s.Inbox.Subscriber("billing", source)
					require.OK(t, err)
				}

				router.AddMiddleware(c.outer, endOnce(c.end), s.Inbox.Middleware)
				router.AddHandler("billing", "orders", subscriber, "invoices", s.broker, returnInvoice)
				running.Run(t, router)

				s.finish(t, source, "e1")
				s.broker.require(t, c.first...)
				require.OK(t, s.events.Close())

				require.Equal(t, "waits", len(testdb.Entries(t, s.Inbox, inbox.Filter{Unpublished: true})) == 1, c.waits)

				other := newService(t, s.DB)
				other.finish(t, other.route(t, other.broker, returnInvoice), "e1")
				other.broker.require(t, c.again...)
				other.awaitForgotten(t)
			})
		}
	}
}
