package kafka

import (
	"errors"
	"strconv"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
)

// MetadataCoordinates is the metadata key under which [Unmarshaler] stores a record's coordinates,
// "topic/partition/offset". An incoming header of that name is dropped, because it refers to the topic from which the
// record was copied.
const MetadataCoordinates = "kafka_coordinates"

// MetadataRecordKey is the metadata key under which [Unmarshaler] stores a record's key. Messages of Watermill's
// own publisher do not have it.
const MetadataRecordKey = "kafka_key"

// ErrNoRecord is returned for a nil record.
var ErrNoRecord = errors.New("kafka: no record")

// Unmarshaler is an Unmarshaler for Watermill's kafka.SubscriberConfig. The zero value is ready to use, and is safe for
// concurrent use.
type Unmarshaler struct{}

var _ wmkafka.Unmarshaler = Unmarshaler{}

// Unmarshal turns a record into a Watermill message. The UUID comes from the header that Watermill's publisher sets,
// and may be empty. Headers become metadata, byte for byte; if a name occurs several times, the last one counts. A
// record without a UUID also gets [MetadataCoordinates] and, if it has a key, [MetadataRecordKey].
//
// The only error is [ErrNoRecord], because Watermill's subscriber retries a record that it cannot unmarshal forever,
// which blocks the partition.
func (Unmarshaler) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	if record == nil {
		return nil, ErrNoRecord
	}

	uuid := ""
	metadata := make(message.Metadata, len(record.Headers)+2)

	for _, header := range record.Headers {
		switch {
		case header == nil:
		case string(header.Key) == wmkafka.UUIDHeaderKey:
			uuid = string(header.Value)
		default:
			metadata[string(header.Key)] = string(header.Value)
		}
	}

	delete(metadata, MetadataCoordinates)

	if uuid == "" {
		metadata[MetadataCoordinates] = coordinates(record.Topic, record.Partition, record.Offset)

		if record.Key != nil {
			metadata[MetadataRecordKey] = string(record.Key)
		}
	}

	msg := message.NewMessage(uuid, record.Value)
	msg.Metadata = metadata

	return msg, nil
}

// coordinates returns "topic/partition/offset". That is unambiguous, because names of topics contain no slash.
func coordinates(topic string, partition int32, offset int64) string {
	return topic + "/" + strconv.FormatInt(int64(partition), 10) + "/" + strconv.FormatInt(offset, 10)
}
