package msgstate

import "context"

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

// The metadata keys of Watermill's PoisonQueue, whose package the core does not depend on.
const (
	PoisonReasonKey     = "reason_poisoned"
	PoisonTopicKey      = "topic_poisoned"
	PoisonHandlerKey    = "handler_poisoned"
	PoisonSubscriberKey = "subscriber_poisoned"
)
