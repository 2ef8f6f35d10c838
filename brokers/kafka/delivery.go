package kafka

import (
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
)

// delivery is an unfinished record of a subscription. Its Ack, Nack and Return do nothing: Kafka learns of finished
// records only from the committed offset, and cannot take a record back.
type delivery struct {
	*consumer
	record *sarama.ConsumerMessage
}

func (c *consumer) delivery(record *sarama.ConsumerMessage) prefetch.Delivery {
	return prefetch.Delivery{
		BrokerMessage: delivery{c, record},
		Context:       recordContext{c.values, record},
		Key:           string(record.Key),
		Next:          record.Offset + 1,
	}
}

func (d delivery) Unmarshal() (*message.Message, error) {
	return d.config.Unmarshaler.Unmarshal(d.record)
}

func (delivery) Ack() {}

func (delivery) Nack() time.Duration { return prefetch.NoRedelivery }

func (delivery) Return() {}

func (d delivery) Fields() watermill.LogFields {
	return watermill.LogFields{"kafka_partition": d.record.Partition, "kafka_partition_offset": d.record.Offset}
}
