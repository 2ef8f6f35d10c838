package nats

import (
	"cmp"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// EventID is a function for inbox.WithEventID. It returns the id that the inbox uses by default (metadata "event_id",
// the CloudEvents id, the UUID, which can be Nats-Msg-Id), or the message's [Coordinates] if it has none of them.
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
// It returns "" for messages of Watermill's publisher, and for messages that did not come from JetStream through an
// unmarshaler of this package.
func Coordinates(msg *message.Message) string { return msg.Metadata[MetadataCoordinates] }
