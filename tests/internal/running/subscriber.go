package running

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// SubscriberFunc is a subscriber that needs no Close. The inbox cannot see a subscriber that the function calls.
type SubscriberFunc func(ctx context.Context, topic string) (<-chan *message.Message, error)

// Subscribe calls f.
func (f SubscriberFunc) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	return f(ctx, topic)
}

// Close does nothing.
func (SubscriberFunc) Close() error { return nil }
