package foreign_test

import (
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// openKafka creates a topic with three partitions, all of which get records.
func openKafka(t *testing.T) *topic {
	t.Helper()

	addr := servers.Addr(t, "kafka")

	name := clients.NewName()
	on := &topic{
		name:    name,
		eventID: kafka.EventID,
		send: func(t *testing.T, messages ...foreign) {
			t.Helper()

			records := make([]*sarama.ProducerMessage, len(messages))

			for i, m := range messages {
				records[i] = &sarama.ProducerMessage{Value: sarama.StringEncoder(m.body)}
				for key, value := range m.headers {
					header := sarama.RecordHeader{Key: []byte(key), Value: []byte(value)}
					records[i].Headers = append(records[i].Headers, header)
				}
			}

			produceKafka(t, name, records...)
		},
		publisher: func(log watermill.LoggerAdapter) (message.Publisher, error) {
			return wmkafka.NewPublisher(wmkafka.PublisherConfig{Brokers: []string{addr}}, log)
		},
		subscriber: func(group string, log watermill.LoggerAdapter) (message.Subscriber, error) {
			// A group of its own, since all members of a group stop when one joins, even if it reads another topic.
			return newKafkaSubscriber(addr, group+name, log)
		},
		spellings: []string{"ce_"},
		odd:       message.Metadata{"odd \x00\xff:\r\n": "\x00\xff\r\n", "empty": "", "": "no name"},
	}

	sub, err := newKafkaSubscriber(addr, "", running.Log(t))
	require.OK(t, err)
	defer mustClose(t, sub)

	require.OK(t, sub.SubscribeInitialize(name))

	return on
}

func newKafkaSubscriber(addr, group string, log watermill.LoggerAdapter) (*wmkafka.Subscriber, error) {
	config := kafkaConfig(addr, group)
	config.OverwriteSaramaConfig.Consumer.IsolationLevel = sarama.ReadCommitted

	return wmkafka.NewSubscriber(config, log)
}

func kafkaConfig(addr, group string) wmkafka.SubscriberConfig {
	config := wmkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.MaxWaitTime = 100 * time.Millisecond
	config.Metadata.Retry.Backoff = 100 * time.Millisecond

	return wmkafka.SubscriberConfig{
		Brokers:                []string{addr},
		ConsumerGroup:          group,
		Unmarshaler:            kafka.Unmarshaler{},
		NackResendSleep:        20 * time.Millisecond,
		InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 1},
		OverwriteSaramaConfig:  config,
	}
}

// produceKafka sends records to the partitions in turn.
func produceKafka(t *testing.T, topic string, records ...*sarama.ProducerMessage) {
	t.Helper()

	producer := newKafkaProducer(t, func(c *sarama.Config) {
		c.Producer.Partitioner = sarama.NewRoundRobinPartitioner
	})

	for _, record := range records {
		record.Topic = topic
		_, _, err := producer.SendMessage(record)
		require.OK(t, err)
	}
}

// newKafkaProducer returns a producer that the end of the test closes. By default it chooses partitions by key.
func newKafkaProducer(t *testing.T, configure func(*sarama.Config)) sarama.SyncProducer {
	t.Helper()

	config := sarama.NewConfig()
	config.Version = sarama.V2_0_0_0 // headers need this version
	config.Producer.Return.Successes = true
	configure(config)

	producer, err := sarama.NewSyncProducer([]string{servers.Addr(t, "kafka")}, config)
	running.CloseLater(t, producer, err)

	return producer
}
