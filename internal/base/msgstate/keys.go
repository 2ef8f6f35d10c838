package msgstate

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// KeyOf returns the unexported context key that one of Watermill's functions reads, such as
// message.PublishTopicFromCtx. It calls the function with a context that records the lookup.
func KeyOf(read func(context.Context) string) any {
	probe := &keyProbe{Context: context.Background()}
	read(probe)

	return probe.key
}

// keyProbe is a context that remembers the key of the last lookup.
type keyProbe struct {
	context.Context

	key any
}

func (p *keyProbe) Value(key any) any {
	p.key = key

	return nil
}

// IsInMemory reports whether the message with this context comes from a GoChannel, or from a FanOut, which has already
// acked it to its broker. Neither delivers a nacked message again after a shutdown.
func IsInMemory(ctx context.Context) bool {
	name := message.SubscriberNameFromCtx(ctx)

	return name == GoChannelName || name == "gochannel.FanOut"
}

// The metadata keys of Watermill's PoisonQueue, whose package the core does not depend on.
const (
	PoisonReasonKey     = "reason_poisoned"
	PoisonTopicKey      = "topic_poisoned"
	PoisonHandlerKey    = "handler_poisoned"
	PoisonSubscriberKey = "subscriber_poisoned"
)
