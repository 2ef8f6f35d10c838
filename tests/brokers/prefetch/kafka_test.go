package prefetch_test

import (
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// topic is a Kafka topic with one group. It knows which records it has.
type topic struct {
	testing.TB
	name, group string
	brokers     []string
	client      sarama.Client
	admin       sarama.ClusterAdmin
	producer    sarama.SyncProducer

	mu      sync.Mutex
	records map[int32]map[int64]string // id by partition and offset
	checked map[int32]int64            // up to this offset, all records of a partition are done
}

func sharedTopic(t testing.TB, partitions int32, entries map[string]string) *topic {
	t.Helper()

	return newTopic(t, servers.Addr(t, "kafka"), partitions, entries)
}

func newTopic(t testing.TB, broker string, partitions int32, entries map[string]string) *topic {
	t.Helper()

	config := sarama.NewConfig()
	config.Version = sarama.V2_8_0_0
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Admin.Retry.Max = 20
	config.Metadata.Retry.Max = 20

	client, err := sarama.NewClient([]string{broker}, config)
	require.OK(t, err)

	admin, err := sarama.NewClusterAdminFromClient(client)
	require.OK(t, err)

	producer, err := sarama.NewSyncProducerFromClient(client)
	require.OK(t, err)
	t.Cleanup(func() {
		require.OK(t, producer.Close())
		require.OK(t, admin.Close()) // the client with it
	})

	name := clients.NewName()
	tp := &topic{
		TB: t, name: name, group: "billing-" + name, brokers: []string{broker},
		client: client, admin: admin, producer: producer, records: map[int32]map[int64]string{}, checked: map[int32]int64{},
	}

	detail := &sarama.TopicDetail{NumPartitions: partitions, ReplicationFactor: 1, ConfigEntries: map[string]*string{}}
	for key, value := range entries {
		detail.ConfigEntries[key] = &value
	}

	require.OK(t, admin.CreateTopic(name, detail, false))
	require.Eventually(t, "the topic has leaders", func() bool {
		if client.RefreshMetadata(name) != nil {
			return false
		}

		writable, err := client.WritablePartitions(name)

		return err == nil && len(writable) == int(partitions)
	})

	return tp
}

func (tp *topic) record(partition int32, key, id string) *sarama.ProducerMessage {
	msg := &sarama.ProducerMessage{
		Topic: tp.name, Partition: partition, Value: sarama.StringEncoder(id),
		Headers: []sarama.RecordHeader{{Key: []byte(wmkafka.UUIDHeaderKey), Value: []byte(id)}},
	}
	if key != "" {
		msg.Key = sarama.StringEncoder(key)
	}

	return msg
}

// publish sends records without a key to a partition.
func (tp *topic) publish(partition int32, ids ...string) {
	tp.Helper()

	messages := make([]*sarama.ProducerMessage, len(ids))
	for i, id := range ids {
		messages[i] = tp.record(partition, "", id)
	}

	tp.send(messages)
}

// spread sends records to the partitions in turn.
func (tp *topic) spread(partitions int, ids ...string) {
	tp.Helper()

	messages := make([]*sarama.ProducerMessage, len(ids))
	for i, id := range ids {
		messages[i] = tp.record(int32(i%partitions), "", id)
	}

	tp.send(messages)
}

func (tp *topic) send(messages []*sarama.ProducerMessage) {
	tp.Helper()
	require.Eventually(tp, "the records are published", func() bool { // a broker may be down
		return tp.producer.SendMessages(messages) == nil
	})
	tp.note(messages)
}

func (tp *topic) note(messages []*sarama.ProducerMessage) {
	tp.mu.Lock()
	defer tp.mu.Unlock()

	for _, msg := range messages {
		if tp.records[msg.Partition] == nil {
			tp.records[msg.Partition] = map[int64]string{}
		}

		tp.records[msg.Partition][msg.Offset] = string(msg.Headers[0].Value)
		tp.checked[msg.Partition] = min(tp.checked[msg.Partition], msg.Offset)
	}
}

// committed returns the group's committed offsets, by partition.
func (tp *topic) committed() (map[int32]int64, error) {
	answer, err := tp.admin.ListConsumerGroupOffsets(tp.group, nil)
	if err != nil {
		return nil, err
	}

	offsets := map[int32]int64{}

	for partition, block := range answer.Blocks[tp.name] {
		if block.Err != sarama.ErrNoError {
			return nil, block.Err
		}

		if block.Offset >= 0 {
			offsets[partition] = block.Offset
		}
	}

	return offsets, nil
}

// commit sets the group's offset of a partition, as somebody who is no member.
func (tp *topic) commit(partition int32, offset int64, metadata string) sarama.KError {
	tp.Helper()

	coordinator, err := tp.client.Coordinator(tp.group)
	if err != nil {
		return sarama.ErrConsumerCoordinatorNotAvailable
	}

	request := &sarama.OffsetCommitRequest{
		Version: 2, ConsumerGroup: tp.group, ConsumerGroupGeneration: sarama.GroupGenerationUndefined, RetentionTime: -1,
	}
	request.AddBlock(tp.name, partition, offset, 0, metadata)

	answer, err := coordinator.CommitOffset(request)
	require.OK(tp, err)

	return answer.Errors[tp.name][partition]
}

// watch fails the test if an offset is committed beyond a record that is not done. stop ends this, and waits for it.
func (tp *topic) watch(w *work) (stop func()) {
	ended, stopped := make(chan struct{}), make(chan struct{})

	go func() {
		defer close(stopped)

		ticker := time.NewTicker(20 * time.Millisecond)
		defer ticker.Stop()

		for {
			tp.check(w)

			select {
			case <-ticker.C:
			case <-ended:
				return
			}
		}
	}()

	stop = sync.OnceFunc(func() {
		close(ended)
		<-stopped
	})
	tp.Cleanup(stop)

	return stop
}

// check reads the offsets first, so that all records before them must already be done.
func (tp *topic) check(w *work) {
	offsets, err := tp.committed()
	if err != nil {
		return // the broker is down
	}

	tp.mu.Lock()
	defer tp.mu.Unlock()

	for partition, committed := range offsets {
		for offset := tp.checked[partition]; offset < committed; offset++ {
			if id, ok := tp.records[partition][offset]; ok && !w.isDone(id) {
				tp.Errorf("offset %d of partition %d is committed, and %s at %d is not done", committed, partition, id, offset)
			}
		}

		tp.checked[partition] = max(tp.checked[partition], committed)
	}
}

// awaitCommitted waits until these are the committed offsets.
func (tp *topic) awaitCommitted(want map[int32]int64) {
	tp.Helper()

	var got map[int32]int64

	defer func() {
		if tp.Failed() {
			tp.Logf("committed %v, want %v", got, want)
		}
	}()

	require.Eventually(tp, "the offsets are committed", func() bool {
		offsets, err := tp.committed()
		if err == nil {
			got = offsets
		}

		return err == nil && maps.Equal(offsets, want)
	})
}

// ends returns the offset after the last record of each partition.
func (tp *topic) ends() map[int32]int64 {
	tp.mu.Lock()
	defer tp.mu.Unlock()

	ends := map[int32]int64{}

	for partition, records := range tp.records {
		for offset := range records {
			ends[partition] = max(ends[partition], offset+1)
		}
	}

	return ends
}

// config returns a subscriber's configuration, with short timeouts for its group.
func (tp *topic) config() wmkafka.SubscriberConfig {
	config := wmkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Interval = 50 * time.Millisecond
	config.Consumer.Group.Session.Timeout = 30 * time.Second // the next member only waits for the rebalance timeout
	config.Consumer.Group.Heartbeat.Interval = 100 * time.Millisecond
	config.Consumer.Group.Rebalance.Timeout = 6 * time.Second

	return wmkafka.SubscriberConfig{
		Brokers: tp.brokers, ConsumerGroup: tp.group, OverwriteSaramaConfig: config,
		ReconnectRetrySleep: 100 * time.Millisecond,
	}
}

func (tp *topic) subscriber(config wmkafka.SubscriberConfig, opts ...kafka.SubscriberOption) *kafka.Subscriber {
	tp.Helper()

	opts = append([]kafka.SubscriberOption{kafka.WithPrefetch(256)}, opts...)

	sub, err := kafka.NewSubscriber(config, watermill.NopLogger{}, opts...)
	require.OK(tp, err)

	return sub
}
