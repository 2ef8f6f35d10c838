package managed_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// topic is a Kafka topic with one group, and an administrator's client.
type topic struct {
	t                 *testing.T
	addr, name, group string
	client            sarama.Client
	admin             sarama.ClusterAdmin
	producer          sarama.SyncProducer
	log               *log
}

func sharedTopic(t *testing.T, partitions int32) *topic {
	t.Helper()

	return newTopic(t, servers.Addr(t, "kafka"), partitions)
}

func newTopic(t *testing.T, addr string, partitions int32) *topic {
	t.Helper()

	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Metadata.AllowAutoTopicCreation = false

	client, err := sarama.NewClient([]string{addr}, config)
	require.OK(t, err)

	tp := &topic{t: t, addr: addr, name: clients.NewName(), group: clients.NewName(), client: client, log: newLog(t)}

	tp.admin, err = sarama.NewClusterAdminFromClient(client)
	require.OK(t, err)

	tp.producer, err = sarama.NewSyncProducerFromClient(client)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, errors.Join(tp.producer.Close(), client.Close())) })

	tp.create(partitions)
	require.Eventually(t, "the group has a coordinator", func() bool {
		_, err := tp.admin.ListConsumerGroupOffsets(tp.group, nil)

		return err == nil
	})

	return tp
}

func (tp *topic) create(partitions int32) {
	tp.t.Helper()
	require.OK(tp.t, tp.admin.CreateTopic(tp.name, &sarama.TopicDetail{NumPartitions: partitions, ReplicationFactor: 1}, false))
	require.Eventually(tp.t, "the topic has leaders", func() bool { return tp.client.RefreshMetadata(tp.name) == nil })
}

func (tp *topic) publish(partition int32, ids ...string) {
	tp.t.Helper()

	for _, id := range ids {
		tp.publishAt(partition, id, time.Now())
	}
}

func (tp *topic) publishAt(partition int32, id string, at time.Time) {
	tp.t.Helper()
	require.Eventually(tp.t, "the record is published", func() bool {
		_ = tp.client.RefreshMetadata(tp.name)
		_, _, err := tp.producer.SendMessage(&sarama.ProducerMessage{
			Topic: tp.name, Partition: partition, Timestamp: at,
			Headers: []sarama.RecordHeader{{Key: []byte(wmkafka.UUIDHeaderKey), Value: []byte(id)}},
		})

		return err == nil
	})
}

// commit commits an offset as another kind of consumer does.
func (tp *topic) commit(partition int32, offset int64) {
	tp.t.Helper()

	coordinator, err := tp.client.Coordinator(tp.group)
	require.OK(tp.t, err)

	request := &sarama.OffsetCommitRequest{
		Version: 2, ConsumerGroup: tp.group, ConsumerGroupGeneration: sarama.GroupGenerationUndefined, RetentionTime: -1,
	}
	request.AddBlock(tp.name, partition, offset, 0, "")

	answer, err := coordinator.CommitOffset(request)
	require.OK(tp.t, err)
	require.Equal(tp.t, "the commit's result", answer.Errors[tp.name][partition], sarama.ErrNoError)
}

func (tp *topic) awaitCommitted(partition int32, offset int64) {
	tp.t.Helper()
	require.Eventually(tp.t, fmt.Sprint("the commit of offset ", offset), func() bool {
		answer, err := tp.admin.ListConsumerGroupOffsets(tp.group, map[string][]int32{tp.name: {partition}})

		return err == nil && answer.GetBlock(tp.name, partition).Offset == offset
	})
}

func (tp *topic) subscriber(opts ...kafka.SubscriberOption) *kafka.Subscriber {
	tp.t.Helper()

	opts = append([]kafka.SubscriberOption{kafka.WithPrefetch(16)}, opts...)

	sub, err := kafka.NewDurableSubscriber(tp.addr, tp.group, append(opts, kafka.WithLogger(tp.log))...)
	running.CloseLater(tp.t, sub, err)

	return sub
}

func (tp *topic) publisher(opts ...kafka.ClientOption) *kafka.Publisher {
	tp.t.Helper()

	pub, err := kafka.NewDurablePublisher(tp.addr, opts...)
	running.CloseLater(tp.t, pub, err)

	return pub
}

func TestKafkaPresetWarnsOfAPartitionThatItsPredecessorNeverCommitted(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 3)
	tp.publish(0, "handled")
	tp.publish(1, "history")
	tp.commit(0, 1)

	clients.RequireNext(t, clients.Subscribe(t, tp.subscriber(), tp.name), "history")
	tp.awaitCommitted(2, 0)
	tp.log.await(t, "ERROR", "without a committed offset", "kafka_partition:1", "records:1")
	require.Equal(t, "logged errors", len(tp.log.matching("ERROR")), 1)
}

func TestKafkaPresetNotesTheBacklogOfANewGroup(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1)
	tp.publish(0, "backlog")

	clients.RequireNext(t, clients.Subscribe(t, tp.subscriber(), tp.name), "backlog")
	tp.log.await(t, "INFO", "without a committed offset", "records:1")
	tp.log.requireNoErrors(t)
}

func TestKafkaPresetLogsRecordsThatWereDeletedUnread(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 2)
	first := tp.subscriber()
	clients.Subscribe(t, first, tp.name)
	tp.awaitCommitted(0, 0) // although nothing was acked
	tp.awaitCommitted(1, 0)
	require.OK(t, first.Close())

	tp.publish(0, "a", "b", "kept")
	tp.publish(1, "c")
	require.OK(t, tp.admin.DeleteRecords(tp.name, map[int32]int64{0: 2, 1: 1}))

	messages := clients.Subscribe(t, tp.subscriber(), tp.name)
	clients.RequireNext(t, messages, "kept")
	tp.log.await(t, "ERROR", "retention", "kafka_partition:0", "skipped_offsets:2")
	tp.log.await(t, "ERROR", "retention", "kafka_partition:1", "skipped_offsets:1")
	tp.awaitCommitted(1, 1) // so that the next start logs nothing

	tp.configure("retention.ms", "-1")
	tp.publish(0, "a", "b")
	clients.RequireNext(t, messages, "a", "b")
	tp.publish(1, "c")
	clients.RequireNext(t, messages, "c")
}

func TestKafkaPresetLogsRecordsThatAreDeletedWhileItIsDisconnected(t *testing.T) {
	t.Parallel()

	tp, n := sharedTopic(t, 1), &network{}
	messages := clients.Subscribe(t, tp.subscriber(through(n)), tp.name)
	tp.publish(0, "read")
	clients.RequireNext(t, messages, "read")
	tp.awaitCommitted(0, 1)

	n.setDown(true)
	tp.publish(0, "a", "b", "kept")
	require.OK(t, tp.admin.DeleteRecords(tp.name, map[int32]int64{0: 3}))
	n.setDown(false)

	clients.RequireNext(t, messages, "kept")
	tp.log.await(t, "ERROR", "retention", "skipped_offsets:2")
}

func TestKafkaPresetLogsAnOffsetBeyondTheEnd(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1)
	tp.publish(0, "m")
	tp.commit(0, 1000)

	clients.RequireNext(t, clients.Subscribe(t, tp.subscriber(), tp.name), "m")
	tp.log.await(t, "ERROR", "beyond the end", "kafka_committed_offset:1000")
}

func TestKafkaPresetReadsANewPartitionWithinAMinute(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1)
	messages := clients.Subscribe(t, tp.subscriber(), tp.name)
	tp.awaitCommitted(0, 0)

	require.OK(t, tp.admin.CreatePartitions(tp.name, 2, nil, false))
	tp.publish(1, "m")
	clients.RequireNext(t, messages, "m")
	tp.log.requireNoErrors(t)
}

func TestKafkaPresetsDoNotReplaceADeletedTopic(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1)
	sub, pub := tp.subscriber(), tp.publisher(kafka.WithClientConfig(func(c *sarama.Config) { c.Producer.Retry.Max = 1 }))
	messages := clients.Subscribe(t, sub, tp.name)

	require.OK(t, pub.Publish(tp.name, message.NewMessage("old", nil)))
	clients.RequireNext(t, messages, "old")
	tp.awaitCommitted(0, 1)

	require.OK(t, tp.admin.DeleteTopic(tp.name))
	clients.AwaitUnready(t, sub, "the topic was deleted")
	require.ErrorNames(t, pub.Publish(tp.name, message.NewMessage("m", nil)), tp.name)
	require.ErrorNames(t, pub.Publish(tp.name, message.NewMessage("m", nil)), "the topic was deleted")

	tp.create(2) // fails if a preset has created it
	require.Eventually(t, "publishing works", func() bool { return pub.Publish(tp.name, message.NewMessage("new", nil)) == nil })
	clients.RequireNext(t, messages, "new")
	tp.log.await(t, "ERROR", "deleted and created again")
	clients.AwaitReady(t, sub)
}

func TestKafkaPresetsRefuseATLSConfigurationThatIsNotEnabled(t *testing.T) {
	t.Parallel()

	addr := servers.Addr(t, "kafka")
	secure := kafka.WithClientConfig(func(c *sarama.Config) { c.Net.TLS.Config = &tls.Config{MinVersion: tls.VersionTLS13} })

	_, err := kafka.NewDurableSubscriber(addr, "billing", secure)
	require.ErrorNames(t, err, "Net.TLS.Enable")

	_, err = kafka.NewDurablePublisher(addr, secure)
	require.ErrorNames(t, err, "Net.TLS.Enable")
}

// through connects through a test's network, and shortens the wait for a member that has lost its connection.
func through(n *network) kafka.ClientOption {
	return kafka.WithClientConfig(func(c *sarama.Config) {
		c.Net.Proxy.Enable, c.Net.Proxy.Dialer = true, n
		c.Consumer.Group.Heartbeat.Interval, c.Consumer.Group.Session.Timeout = time.Second/2, 6*time.Second
	})
}

func TestKafkaReadyFollowsTheBroker(t *testing.T) {
	t.Parallel()

	tp, n := sharedTopic(t, 1), &network{}

	requireReadyFollowsTheBroker(t, tp.subscriber(through(n)), tp.name, n, tp.log)
}
