package nats

import (
	"cmp"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// EventID is a function for inbox.WithEventID. It returns the metadata "event_id", the CloudEvents id header, the UUID
// (which can be Nats-Msg-Id), or else the message's [Coordinates]. For CloudEvents with the id in the body, also pass
// inbox.WithKnownProducers.
func EventID(msg *message.Message) string {
	return cmp.Or(bridge.DefaultEventID(msg), Coordinates(msg))
}

// MessageID is a function for inbox.WithEventID. It returns the id that the unmarshalers of this package found:
// Watermill's UUID or Nats-Msg-Id. By default the inbox prefers the header "event_id" and the CloudEvents id. Use
// MessageID if your producers send such headers with another meaning.
func MessageID(msg *message.Message) string { return msg.UUID }

// Coordinates is a function for inbox.WithEventID. It returns a message's coordinates in JetStream, "stream/sequence",
// even if it has an id, for producers whose ids cannot be trusted. See the package documentation for the limits of
// coordinates.
//
// It returns "" for messages of Watermill's publisher, including requeued poison messages, and for messages that did
// not come from JetStream through this package's unmarshalers. Such messages fail with inbox.ErrNoEventID.
func Coordinates(msg *message.Message) string { return msg.Metadata[MetadataCoordinates] }
