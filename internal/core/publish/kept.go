package publish

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// ErrUnpublished marks every error of [Publishers.PublishKept].
var ErrUnpublished = errors.New("the event is committed, and its messages stay saved until they are published")

// Failures has the error of each destination that has failed. Later messages for such a destination must wait, to keep their order.
type Failures map[Destination]error

// PublishKept publishes the publications of a committed event in their order, and does not change them. It skips the destinations in
// failed, and adds each destination that fails. Messages that were read from the database get the values of ctx.
//
// It returns the publications that must stay saved: the unpublished ones, and the replies.
func (ps *Publishers) PublishKept(
	ctx context.Context, ev identity.Event, kept []wire.Publication, failed Failures,
) (left []wire.Publication, err error) {
	var reported []Destination

	for _, p := range kept {
		to := Destination{p.Publisher, p.Topic}

		cause := failed[to]
		if cause == nil {
			p.Messages, cause = ps.publish(ctx, p)
		}

		if cause != nil || IsReply(p) {
			left = append(left, p)
		}

		if cause != nil && !slices.Contains(reported, to) {
			failed[to], reported = cause, append(reported, to)
			err = errors.Join(err, fmt.Errorf("inbox: publishing the messages of event %s to topic %q of publisher %q: %w (%w)",
				ev, identity.Printable(p.Topic), identity.Printable(p.Publisher), cause, ErrUnpublished))
		}
	}

	return left, err
}

// IsReply reports whether a publication belongs to a request. The caller may repeat its request, and then needs the reply again.
func IsReply(p wire.Publication) bool {
	return slices.ContainsFunc(p.Messages, func(msg *message.Message) bool { return identity.IsRequest(msg.Metadata) })
}

// publish gives copies of the messages to the broker's publisher, and returns the messages for a later attempt.
func (ps *Publishers) publish(ctx context.Context, p wire.Publication) ([]*message.Message, error) {
	ps.mu.RLock()
	publisher := ps.byName[p.Publisher]
	ps.mu.RUnlock()

	if publisher == nil {
		return p.Messages, errors.New("this process has no publisher of that name; create it with Inbox.Publisher before handlers start")
	}

	given := Copy(p.Messages)
	for _, msg := range given {
		if msg.Context() == context.Background() {
			msg.SetContext(ctx)
		}

		msg.SetContext(ps.host.Detach(msg.Context()))
	}

	ps.observe(given, true)

	err := call.Recover(func() error { return publisher.broker.Publish(p.Topic, given...) })
	if err = markRefusal(identity.Usable(err)); err != nil {
		return withAddedMetadata(p.Messages, given), err
	}

	return p.Messages, nil
}

// withAddedMetadata returns copies of messages with the metadata that a failed publisher has added to the given copies. A decorator
// may have taken it from the context, which is not saved. If a payload has changed, the metadata may describe that payload, and is
// left out.
func withAddedMetadata(messages, given []*message.Message) []*message.Message {
	copies := Copy(messages)

	for i, msg := range copies {
		if bytes.Equal(msg.Payload, given[i].Payload) {
			maps.Copy(msg.Metadata, given[i].Metadata)
			maps.Copy(msg.Metadata, messages[i].Metadata)
		}
	}

	return copies
}

// Copy returns copies of messages that share only their contexts with the originals.
func Copy(messages []*message.Message) []*message.Message {
	copies := make([]*message.Message, len(messages))

	for i, msg := range messages {
		copies[i] = msg.CopyWithContext()
		copies[i].Payload = bytes.Clone(msg.Payload)
	}

	return copies
}
