package kafka

import (
	"cmp"

	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// EventID is a function for inbox.WithEventID. It returns the metadata "event_id", the CloudEvents id header or the
// UUID, or else the message's [Coordinates]. If CloudEvents have their id in the body, also pass
// inbox.WithKnownProducers. For topics of Debezium's outbox event router use [DebeziumEventID].
//
// A tombstone usually has no other id than its coordinates, so a topic with tombstones needs this function.
func EventID(msg *message.Message) string {
	if id := bridge.DefaultEventID(msg); id != "" {
		return id
	}

	return Coordinates(msg)
}

// DebeziumEventID is a function for inbox.WithEventID. It works like [EventID], but falls back to the header "id"
// instead of the coordinates. That is where Debezium's outbox event router puts the event's id, which stays the same
// when the connector publishes an event again after a restart, while the coordinates change.
//
// It returns "" for a message without any of these ids, so the inbox does not handle it.
func DebeziumEventID(msg *message.Message) string {
	// The default id comes first, because a handler may copy the header "id" to several outputs, which have UUIDs of
	// their own.
	return cmp.Or(bridge.DefaultEventID(msg), msg.Metadata["id"])
}

// Coordinates is a function for inbox.WithEventID. It returns a message's coordinates in Kafka,
// "topic/partition/offset", even if it has an id, for producers whose ids cannot be trusted. See the package
// documentation for the limits of coordinates.
//
// In a router, Coordinates reads the position from the context that this package's or Watermill's Kafka subscriber
// sets. Otherwise it returns [MetadataCoordinates], which is empty unless [Unmarshaler] has read a record without
// Watermill's UUID.
func Coordinates(msg *message.Message) string {
	ctx := msg.Context()
	topic := message.SubscribeTopicFromCtx(ctx)
	partition, hasPartition := wmkafka.MessagePartitionFromCtx(ctx)
	offset, hasOffset := wmkafka.MessagePartitionOffsetFromCtx(ctx)

	// Prefer the context: a producer can set metadata, but cannot write to the context.
	if topic != "" && hasPartition && hasOffset {
		return coordinates(topic, partition, offset)
	}

	return msg.Metadata[MetadataCoordinates]
}
