package batching_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// routerValues returns a context as a router makes it for a handler with a publish topic.
func routerValues(t *testing.T) context.Context {
	t.Helper()

	return valuesOf(t, func(router *message.Router, pubSub *gochannel.GoChannel, h message.NoPublishHandlerFunc) {
		router.AddHandler(billing, "orders", pubSub, "invoices", pubSub, func(msg *message.Message) ([]*message.Message, error) {
			return nil, h(msg)
		})
	})
}

// consumerValues is the same for a handler without one.
func consumerValues(t *testing.T) context.Context {
	t.Helper()

	return valuesOf(t, func(router *message.Router, pubSub *gochannel.GoChannel, h message.NoPublishHandlerFunc) {
		router.AddConsumerHandler(billing, "orders", pubSub, h)
	})
}

func valuesOf(t *testing.T, add func(*message.Router, *gochannel.GoChannel, message.NoPublishHandlerFunc)) context.Context {
	t.Helper()

	router := message.NewDefaultRouter(watermill.NopLogger{})

	pubSub := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	require.OK(t, pubSub.Publish("orders", message.NewMessage(watermill.NewUUID(), nil)))

	values := make(chan context.Context, 1)

	add(router, pubSub, func(msg *message.Message) error {
		values <- context.WithoutCancel(msg.Context())

		return nil
	})

	stop := running.Run(t, router)
	defer stop()

	return require.Await(t, "a message", values)
}
