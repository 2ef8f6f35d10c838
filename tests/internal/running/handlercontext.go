package running

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// HandlerContext returns a context with the values that a router gives to the handler "billing" of the topic "orders". Without a
// publish topic, that handler is a consumer handler.
func HandlerContext(t testing.TB, publishTopic string) context.Context {
	t.Helper()

	router, pubSub, values := NewRouter(t), NewPubSub(t), make(chan context.Context, 1)
	handle := func(msg *message.Message) error {
		values <- context.WithoutCancel(msg.Context())

		return nil
	}

	if publishTopic == "" {
		router.AddConsumerHandler("billing", "orders", pubSub, handle)
	} else {
		router.AddHandler("billing", "orders", pubSub, publishTopic, pubSub, func(msg *message.Message) ([]*message.Message, error) {
			return nil, handle(msg)
		})
	}

	stop := Run(t, router)
	defer stop()

	Publish(t, pubSub, "orders", message.NewMessage("any", nil))

	return require.Await(t, "a message", values)
}
