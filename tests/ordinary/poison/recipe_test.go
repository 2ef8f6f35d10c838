package poison_test

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// plainOnly skips a middleware for the handlers that the inbox retries.
func plainOnly(m message.HandlerMiddleware) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		wrapped := m(h)

		return func(msg *message.Message) ([]*message.Message, error) {
			if _, ok := inbox.AttemptFromContext(msg.Context()); ok {
				return h(msg)
			}

			return wrapped(msg)
		}
	}
}
