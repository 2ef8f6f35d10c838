package msgstate

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Subscriber is what the plugin has read from a subscriber's settings. A zero field may also mean that it is unknown.
type Subscriber struct {
	Redelivers       bool // a cancelled message comes again
	LimitsDeliveries bool // each ack deadline uses up one of a message's deliveries
	Forgets          Forgetting
}

// Forgetting says from when on a subscriber would not deliver an unacked message again.
type Forgetting uint8

// The kinds of forgetting, from the latest to the earliest.
const (
	Never     Forgetting = iota
	Perhaps              // a restart may lose the message, as when no other instance keeps an auto-delete queue
	AtStop               // a nack brings the message back, but a restart does not
	AtOnce               // even a nack may lose the message
	InProcess            // like AtOnce, for a GoChannel
)

type subscriberKey struct{}

// WithSubscriber adds s to the context of a subscription.
func WithSubscriber(subscription context.Context, s Subscriber) context.Context {
	return context.WithValue(subscription, subscriberKey{}, s)
}

// SubscriberOf returns the subscriber of a message's subscription, or the zero value.
func SubscriberOf(ctx context.Context) Subscriber {
	s, _ := SubscriptionOf(ctx).Value(subscriberKey{}).(Subscriber)

	return s
}

// GoChannelName is the name that a router gives to Watermill's GoChannel, as a publisher and as a subscriber.
const GoChannelName = "gochannel.GoChannel"

// ForgettingOf describes the subscriber of the message with this context. Without the plugin, it knows only a GoChannel
// and a FanOut.
func ForgettingOf(ctx context.Context) Forgetting {
	switch message.SubscriberNameFromCtx(ctx) {
	case GoChannelName:
		return InProcess
	case "gochannel.FanOut":
		return AtOnce
	default:
		return SubscriberOf(ctx).Forgets
	}
}
