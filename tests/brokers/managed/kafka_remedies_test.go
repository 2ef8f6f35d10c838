package managed_test

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// configure replaces the topic's own settings with one setting.
func (tp *topic) configure(name, value string) {
	tp.t.Helper()
	require.OK(tp.t, tp.admin.AlterConfig(sarama.TopicResource, tp.name, map[string]*string{name: &value}, false))
	require.Eventually(tp.t, "the broker has the setting", func() bool {
		resource := &sarama.ConfigResource{Type: sarama.TopicResource, Name: tp.name}
		results, err := tp.admin.DescribeConfigs([]*sarama.ConfigResource{resource}, sarama.DescribeConfigsOptions{})
		require.OK(tp.t, err)

		return slices.ContainsFunc(results[0].Configs, func(e sarama.ConfigEntry) bool { return e.Name == name && e.Value == value })
	})
}

// The test makes the requests of the two kafka-consumer-groups.sh commands in docs/kafka.md and docs/retention.md.
func TestKafkaPresetFollowsAResetOfItsGroup(t *testing.T) {
	t.Parallel()

	now := time.Now()
	tp := sharedTopic(t, 1)
	tp.publishAt(0, "older", now.Add(-3*time.Hour))
	tp.publishAt(0, "old", now.Add(-time.Hour))

	resetTo := func(position int64) {
		offset, err := tp.client.GetOffset(tp.name, 0, position)
		require.OK(t, err)
		tp.commit(0, offset)
	}

	resetTo(sarama.OffsetNewest)
	tp.publish(0, "new")

	first := tp.subscriber()
	clients.RequireNext(t, clients.Subscribe(t, first, tp.name), "new")
	require.OK(t, first.Close())

	resetTo(now.Add(-2 * time.Hour).UnixMilli())

	replayed := clients.Subscribe(t, tp.subscriber(kafka.WithPrefetch(1)), tp.name)
	clients.RequireNext(t, replayed, "old", "new")
}

func TestKafkaPublisherSharesKeysWithJava(t *testing.T) {
	t.Parallel()

	const partitions = 5

	tp := sharedTopic(t, partitions)
	messages := clients.Subscribe(t, tp.subscriber(), tp.name)
	byID := kafka.WithOrderingKey(func(msg *message.Message) string { return msg.UUID })
	murmur2 := kafka.WithClientConfig(func(c *sarama.Config) { c.Producer.Partitioner = sarama.NewMurmur2Partitioner })

	agreesWithJava := func(pub message.Publisher) bool {
		// The hashes are the results of Kafka's Utils.murmur2.
		for key, hash := range map[string]int32{"21": -973932308, "foobar": -790332482, "abc": 479470107} {
			require.OK(t, pub.Publish(tp.name, message.NewMessage(key, nil)))

			msg := require.Await(t, "the record", messages)
			partition, _ := wmkafka.MessagePartitionFromCtx(msg.Context())
			msg.Ack()

			if partition != (hash&math.MaxInt32)%partitions {
				return false
			}
		}

		return true
	}

	require.Equal(t, "the default agrees with Java", agreesWithJava(tp.publisher(byID)), false)
	require.Equal(t, "murmur2 agrees with Java", agreesWithJava(tp.publisher(byID, murmur2)), true)
}

func TestKafkaPublisherSendsALargeRecordWithARaisedLimit(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1)
	tp.configure("max.message.bytes", "3000000")

	large := message.NewMessage("large", make([]byte, 2_000_000))
	require.ErrorNames(t, tp.publisher().Publish(tp.name, large), "MaxMessageBytes")

	raised := tp.publisher(kafka.WithClientConfig(func(c *sarama.Config) { c.Producer.MaxMessageBytes = 3_000_000 }))
	require.Eventually(t, "the record is published", func() bool { return raised.Publish(tp.name, large) == nil })
	clients.RequireNext(t, clients.Subscribe(t, tp.subscriber(), tp.name), "large")
}

// The test follows "Copied metadata" in docs/kafka.md.
func TestACopyWithoutTheRecordKeyGetsItsOrderingKey(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1)
	messages := clients.Subscribe(t, tp.subscriber(), tp.name)
	pub := tp.publisher(kafka.WithOrderingKey(func(msg *message.Message) string { return msg.UUID }))
	send := func(msg *message.Message) *message.Message {
		require.OK(t, pub.Publish(tp.name, msg))

		received := require.Await(t, "the record", messages)
		received.Ack()

		return received
	}

	original := message.NewMessage("original", nil)
	original.Metadata.Set(kafka.MetadataRecordKey, "consumed")

	next := send(original).Copy()
	next.UUID = "copy"
	require.Equal(t, "the key with the entry", kafka.RecordKey(send(next)), "consumed")

	delete(next.Metadata, kafka.MetadataRecordKey)
	require.Equal(t, "the key without the entry", kafka.RecordKey(send(next)), "copy")
}
