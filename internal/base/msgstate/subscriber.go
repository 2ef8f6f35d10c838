package msgstate

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Subscriber is what the plugin has read from a subscriber's settings. A zero field may also mean that it is unknown.
type Subscriber struct {
	Redelivers         bool // a cancelled message comes again
	LimitsDeliveries   bool // each ack deadline uses up one of a message's deliveries
	MayLimitDeliveries bool // the same, or the consumer's settings are on the server
	Forgets            Forgetting

	// RouterStops reports whether the handler's whole router is stopping, and not only the handler. It is nil without
	// the plugin.
	RouterStops func() bool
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

const fanOutName = "gochannel.FanOut"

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

// ForgettingOf describes the subscriber of the message with this context. Without the plugin, it knows only a GoChannel
// and a FanOut.
func ForgettingOf(ctx context.Context) Forgetting {
	switch message.SubscriberNameFromCtx(ctx) {
	case "gochannel.GoChannel":
		return InProcess
	case fanOutName:
		return AtOnce
	default:
		return SubscriberOf(ctx).Forgets
	}
}

// IsOnlyCopy reports whether the message with this context is lost unless its delivery handles it, at least in a
// shutdown.
func IsOnlyCopy(ctx context.Context) bool { return ForgettingOf(ctx) >= AtStop }

// HasBroker reports whether the message with this context comes from a broker, which holds the later messages while it
// waits. A GoChannel, a FanOut and watermill-http have no broker.
func HasBroker(ctx context.Context) bool {
	name := message.SubscriberNameFromCtx(ctx)

	return ForgettingOf(ctx) != InProcess && name != fanOutName && name != "http.Subscriber"
}

// NackMayLose reports whether no broker would keep the message with this context if it were nacked now.
func NackMayLose(ctx context.Context) bool {
	forgets := ForgettingOf(ctx)

	return forgets >= AtOnce || forgets == AtStop && SubscriptionOf(ctx).Err() != nil
}
