package main

import (
	"context"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
)

// subscriber is what the subscribers of all three presets have in common.
type subscriber interface {
	message.Subscriber
	Ready(ctx context.Context) error
}

// prefetch lets orders be handled at once, because no order depends on another.
const prefetch = 16

// newSubscriber selects the broker by its URL. In your own service, keep only the line for your broker.
func newSubscriber(url, consumer string) (subscriber, error) {
	switch {
	case strings.HasPrefix(url, "amqp"):
		return amqp.NewDurableSubscriber(url, consumer, amqp.WithPrefetch(prefetch))
	case strings.HasPrefix(url, "nats://"):
		return nats.NewDurableSubscriber(url, consumer, nats.WithPrefetch(prefetch))
	default:
		return kafka.NewDurableSubscriber(url, consumer, kafka.WithPrefetch(prefetch))
	}
}

func newPublisher(url string) (message.Publisher, error) {
	switch {
	case strings.HasPrefix(url, "amqp"):
		return amqp.NewDurablePublisher(url)
	case strings.HasPrefix(url, "nats://"):
		return nats.NewDurablePublisher(url)
	default:
		return kafka.NewDurablePublisher(url)
	}
}
