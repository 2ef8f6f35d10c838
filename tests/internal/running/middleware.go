package running

import "github.com/ThreeDotsLabs/watermill/message"

// Before returns a middleware that calls fn ahead of the handler. If fn fails, the handler is not called.
func Before(fn func(msg *message.Message) error) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if err := fn(msg); err != nil {
				return nil, err
			}

			return h(msg)
		}
	}
}
