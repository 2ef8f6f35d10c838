package msgstate

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Publishes reports whether a message's context belongs to a handler whose returned messages a router publishes. The
// publish topic may be empty, because a publisher can choose each message's topic.
func Publishes(ctx context.Context) bool {
	const nilPublisher = "<nil>" // the router's name for it

	name := message.PublisherNameFromCtx(ctx)
	hasPublisher := name != "" && name != nilPublisher

	return message.PublishTopicFromCtx(ctx) != "" || hasPublisher && !LacksPublisher(ctx)
}

// A router does not report whether it has published the messages that a handler has returned, and a middleware may drop
// them on the way. But the router marks the context of each message that it is about to publish, with its publish topic
// and its publisher's name. So the inbox calls [Offer] before it returns a message, and [IsTaken] later looks for a mark.

// Offer prepares a handler's returned message for [IsTaken]. It hides the mark that the message's context has inherited
// from the handled message: the handler's publish topic or, if that is empty, the publisher's name.
func Offer(msg *message.Message, publishTopic string) {
	mark := publishTopicKey
	if publishTopic == "" {
		mark = publisherNameKey
	}

	msg.SetContext(offered{msg.Context(), mark})
}

// IsTaken reports whether a router has passed an offered message to its publisher. It returns false if a middleware has
// dropped the message, or has replaced the message or its context. The router must have finished with the message.
func IsTaken(msg *message.Message) bool {
	ctx := msg.Context()
	o, isOffered := ctx.Value(offered{}).(offered)

	return isOffered && ctx.Value(o.mark) != nil
}

// offered is a context without the router's mark. Its zero value is also a context key, with which IsTaken checks that
// a context derives from an offered context.
type offered struct {
	context.Context

	mark any // the context key that is hidden
}

func (o offered) Value(key any) any {
	switch key {
	case o.mark:
		return nil
	case offered{}:
		return o
	default:
		return o.Context.Value(key)
	}
}

var (
	publishTopicKey  = KeyOf(message.PublishTopicFromCtx)
	publisherNameKey = KeyOf(message.PublisherNameFromCtx)
)
