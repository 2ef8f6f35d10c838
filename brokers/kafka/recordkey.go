package kafka

import (
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
)

// RecordKey is a function for inbox.WithOrderingKey. It returns the key of a message's record, or "" if the record has
// no key. Use it with Watermill's own Kafka subscriber.
//
//	ib.AddConsumerHandler(router, "billing", "orders", subscriber, charge,
//		inbox.WithStoreOnFailure(), inbox.WithOrderingKey(kafka.RecordKey))
//
// RecordKey reads the context that the subscriber has set. For a message without that context, it returns
// [MetadataRecordKey].
func RecordKey(msg *message.Message) string {
	if key, ok := wmkafka.MessageKeyFromCtx(msg.Context()); ok {
		return string(key)
	}

	return msg.Metadata[MetadataRecordKey]
}
