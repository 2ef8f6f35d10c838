package relay

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Occasion is a chance to publish the outputs of a committed event.
type Occasion struct {
	Event   store.Event
	Outputs wire.Outputs     // as committed, or as read from the database
	Message *message.Message // the delivered message; nil in Inbox.Run, and for a poison copy

	// ReturnTo says who gets the messages that the handler has returned.
	ReturnTo Recipient
	// Leased is set for a stored message. Its subscriber deletes the outputs together with the message, unless it is a
	// request.
	Leased bool
	// IsStopping reports whether the subscribers of this process are stopping. Messages for a GoChannel then fail, and
	// stay saved. It may be nil.
	IsStopping func() bool
	// HandlerContext is the context with which the handler has ended. It is nil if Outputs were read from the database.
	HandlerContext context.Context
	// NoteError passes the error of the router's publisher to the inbox's subscriber. It is nil behind any other
	// subscriber, and is not needed if ReturnTo is Nobody.
	NoteError func(error)

	shard *store.DB // the event's shard, if the caller knows it
}

// Recipient gets a handler's returned messages from the caller of [Relay.Publish].
type Recipient uint8

// The recipients of returned messages.
const (
	Nobody       Recipient = iota
	Router                 // publishes them, and then acks
	OuterHandler           // may still fail, so an ack says nothing about them
)

// isResend reports whether no message of a subscriber has caused the delivery.
func (d Occasion) isResend() bool { return d.Message == nil }

// ranHandler reports whether the delivery's own call of the handler has committed the outputs.
func (d Occasion) ranHandler() bool { return d.HandlerContext != nil }

// hasInboxSubscriber reports whether a subscriber of the inbox decides about the next attempt, instead of the broker.
func (d Occasion) hasInboxSubscriber() bool { return d.NoteError != nil }

// isRouted reports whether a router is known to publish the returned messages of a delivery. It returns false for
// replies, which stay saved.
func (d Occasion) isRouted() bool {
	if d.isResend() || identity.IsRequest(d.Message.Metadata) {
		return false
	}

	return msgstate.Publishes(d.Message.Context())
}

// routerTopic returns the topic to which a router publishes the returned messages of a delivery. It returns "" if they
// are not routed, or if the router's publisher chooses their topics.
func (d Occasion) routerTopic() string {
	if !d.isRouted() {
		return ""
	}

	return message.PublishTopicFromCtx(d.Message.Context())
}

// mayOvertake reports whether the returned messages may go out before the failed messages of inbox.Publisher. They may
// if their topic is known, and no message for that topic has failed.
func (d Occasion) mayOvertake(failed publish.Failures) bool {
	topic := d.routerTopic()

	for to := range failed {
		if to.Topic == topic {
			return false
		}
	}

	return topic != ""
}
