package msgstate

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"
)

// usualMetadata is the number of metadata entries up to which a snapshot needs no allocation.
const usualMetadata = 16

// Snapshot is a message as it was delivered. A middleware that decodes or splits the message may replace its fields.
// The payload's bytes are shared, as in Message.Copy.
type Snapshot struct {
	ctx     context.Context
	uuid    string
	payload message.Payload

	first [usualMetadata]entry
	count int     // of the entries in first
	rest  []entry // the metadata that does not fit into first
}

type entry struct{ key, value string }

// SnapshotOf returns the current state of msg.
func SnapshotOf(msg *message.Message) Snapshot {
	s := Snapshot{ctx: msg.Context(), uuid: msg.UUID, payload: msg.Payload}

	for key, value := range msg.Metadata {
		if s.count < len(s.first) {
			s.first[s.count] = entry{key, value}
			s.count++
		} else {
			s.rest = append(s.rest, entry{key, value})
		}
	}

	return s
}

// Restore makes msg look like a redelivery. It writes only the fields that have changed, because a goroutine of the
// handler may still be reading the message.
func (s *Snapshot) Restore(msg *message.Message) {
	metadata := make(message.Metadata)
	for _, e := range slices.Concat(s.first[:s.count], s.rest) {
		metadata[e.key] = e.value
	}

	if msg.UUID != s.uuid {
		msg.UUID = s.uuid
	}

	if !bytes.Equal(msg.Payload, s.payload) {
		msg.Payload = s.payload
	}

	if !maps.Equal(msg.Metadata, metadata) {
		msg.Metadata = metadata
	}

	msg.SetContext(s.ctx)
}

// IsOf reports whether s was taken for the handler that has the message with this context. A context that a Pub/Sub has
// passed on also has the snapshots of another handler's message. s may be nil or empty.
func (s *Snapshot) IsOf(ctx context.Context) bool {
	return s != nil && s.ctx != nil && message.HandlerNameFromCtx(s.ctx) == message.HandlerNameFromCtx(ctx)
}
