package bridge

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// WithKeptDecorator returns a context whose messages Inbox.Publisher passes to decorate before it keeps them, that is,
// stores them to be published after the handler's commit.
func WithKeptDecorator(ctx context.Context, decorate func(*message.Message)) context.Context {
	return publish.WithDecorator(ctx, decorate)
}

// ObservePublishers registers observe, which is then called for each message that a publisher of an inbox passes on to
// its broker. pub must be the result of that inbox's Publisher. kept is false for a message that is published at once.
func ObservePublishers(pub message.Publisher, observe func(msg *message.Message, kept bool)) {
	pub.(*publish.Publisher).SetObserver(observe)
}

// DescribeDestination returns the topic and publisher of a message in Entry.Outputs, or "" if a handler returned the
// message.
func DescribeDestination(output *message.Message) string {
	d, ok := publish.DestinationOf(output)
	if !ok {
		return ""
	}

	return fmt.Sprintf("topic %s of publisher %s", identity.Printable(d.Topic), identity.Printable(d.Publisher))
}

// DeadLetterOf returns the printed key of the dead letter whose copy for the poison topic is recorded under a source
// and an id. It returns "" for any other event.
func DeadLetterOf(source, id string) string {
	return identity.DeadLetterOf(identity.Event{Source: source, ID: id})
}
