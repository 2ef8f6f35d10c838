package routed

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// A router does not report whether it has published the messages that a handler has returned, and a middleware may drop
// them on the way. But the router adds its publish topic to the context of each message that it is about to publish. So
// the inbox calls [Offer] before it returns a message, and [IsTaken] later looks for that topic.

// Offer prepares a handler's returned message for [IsTaken]. It hides the publish topic that the message's context has
// inherited from the handled message.
func Offer(msg *message.Message) { msg.SetContext(offered{msg.Context()}) }

// IsTaken reports whether a router has passed an offered message to its publisher. It returns false if a middleware has
// dropped the message, or has replaced the message or its context. The router must have finished with the message.
func IsTaken(msg *message.Message) bool {
	ctx := msg.Context()

	return ctx.Value(publishTopicKey) != nil && ctx.Value(offered{}) != nil
}

// offered is a context without the publish topic. Its zero value is also a context key, with which IsTaken checks that
// a context derives from an offered context.
type offered struct{ context.Context }

func (o offered) Value(key any) any {
	switch key {
	case publishTopicKey:
		return nil
	case offered{}:
		return o
	default:
		return o.Context.Value(key)
	}
}

var publishTopicKey = KeyOf(message.PublishTopicFromCtx)
