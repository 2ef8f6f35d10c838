package prefetch_test

import (
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// suiteOnKafka runs the universal suite. Its messages have 16 types, which are their payloads. If the Pub/Sub promises
// order, the suite expects it within a type.
func suiteOnKafka(t *testing.T, partitions int32, ordered bool, opts ...kafka.SubscriberOption) {
	t.Helper()

	brokers := []string{servers.Addr(t, "kafka")}
	byType := wmkafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) {
		return string(msg.Payload), nil
	})

	grouped := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		t.Helper()

		pub, err := wmkafka.NewPublisher(wmkafka.PublisherConfig{Brokers: brokers, Marshaler: byType}, watermill.NopLogger{})
		require.OK(t, err)

		config := wmkafka.DefaultSaramaSubscriberConfig()
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
		config.Consumer.Group.Heartbeat.Interval = 500 * time.Millisecond
		config.Consumer.Group.Rebalance.Timeout = 3 * time.Second

		sub, err := kafka.NewSubscriber(wmkafka.SubscriberConfig{
			Brokers:                     brokers,
			Unmarshaler:                 byType,
			OverwriteSaramaConfig:       config,
			ConsumerGroup:               group,
			InitializeTopicDetails:      &sarama.TopicDetail{NumPartitions: partitions, ReplicationFactor: 1},
			WaitForTopicCreationTimeout: time.Minute, // the suite creates dozens at once
		}, watermill.NopLogger{}, opts...)
		require.OK(t, err)

		return pub, closing(t, pub, sub)
	}

	tests.TestPubSub(t, tests.Features{
		ConsumerGroups:                      true,
		GuaranteedOrder:                     ordered,
		GuaranteedOrderWithSingleSubscriber: false,
		Persistent:                          true,
		ForceShort:                          short,
	}, inGroup(grouped), grouped)
}

func TestUniversalSuiteOnKafka(t *testing.T) {
	t.Parallel()

	t.Run("in the order of record keys", func(t *testing.T) {
		t.Parallel()
		suiteOnKafka(t, 8, true)
	})

	if !running.All() { // each of these ways is tested with one broker
		return
	}

	t.Run("without order", func(t *testing.T) {
		t.Parallel()
		suiteOnKafka(t, 8, false, kafka.WithOrderingKey(func(*message.Message) string { return "" }))
	})
	t.Run("one at a time", func(t *testing.T) {
		t.Parallel()
		suiteOnKafka(t, 1, true, kafka.WithPrefetch(1))
	})
}
