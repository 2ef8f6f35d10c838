package remedies_test

import (
	"github.com/ThreeDotsLabs/watermill/message"
)

func skip(handler string, ignores func(*message.Message) bool) message.HandlerMiddleware {
	return func(next message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if message.HandlerNameFromCtx(msg.Context()) == handler && ignores(msg) {
				return nil, nil
			}

			return next(msg)
		}
	}
}
