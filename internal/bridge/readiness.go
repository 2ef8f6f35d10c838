package bridge

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/readiness"
)

// SubscribeWithReadiness calls subscribe. The function ready returns nil while the subscription can receive messages,
// and heartbeats report its result for the subscription's consumers.
//
// ready reaches the inbox as a value of the context that subscribe gets. So subscribe must give each message a context
// with that context's values.
func SubscribeWithReadiness(
	ctx context.Context, topic string, ready func(context.Context) error,
	subscribe func(ctx context.Context, topic string) (<-chan *message.Message, error),
) (messages <-chan *message.Message, err error) {
	err = readiness.Subscribe(ctx, topic, ready, func(ctx context.Context) error {
		messages, err = subscribe(ctx, topic)

		return err
	})

	return messages, err
}
