package prefetch_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestACompactedTopicHasGapsAndTombstones(t *testing.T) {
	t.Parallel()

	compact, ms, ratio := "compact", "100", "0.01"
	tp := sharedTopic(t, 1, map[string]string{
		"cleanup.policy": compact, "segment.ms": ms, "min.cleanable.dirty.ratio": ratio,
	})
	w := newWork(t)

	records := []*sarama.ProducerMessage{}
	for i, id := range ids("old", 300) {
		records = append(records, tp.record(0, string(rune('a'+i%3)), id))
	}

	tombstone := tp.record(0, "a", "tombstone")
	tombstone.Value = nil

	tp.send(append(records[:299:299], tombstone))
	time.Sleep(200 * time.Millisecond) // a record that is this much newer starts a new segment, without which Kafka does not compact
	tp.send(records[299:])

	kept := tp.awaitCompacted()
	tp.forgetAllBut(kept)

	for _, id := range kept {
		w.expect(id)
	}

	stopWatching := tp.watch(w)
	w.start(tp.subscriber(tp.config()), tp.name, nil)
	w.awaitDone()
	tp.awaitCommitted(tp.ends())
	stopWatching()
	w.requireOnce()
}

// awaitCompacted waits until Kafka has removed everything that it can remove. It returns the ids of the remaining
// records, by offset.
func (tp *topic) awaitCompacted() map[int64]string {
	tp.Helper()

	end := tp.ends()[0]

	consumer, err := sarama.NewConsumerFromClient(tp.client)
	require.OK(tp, err)

	kept := map[int64]string{}

	require.Eventually(tp, "the topic is compacted", func() bool {
		clear(kept)

		records, err := consumer.ConsumePartition(tp.name, 0, sarama.OffsetOldest)
		require.OK(tp, err)

		for last := int64(-1); last < end-1; {
			record := require.Await(tp, "a record", records.Messages())
			last = record.Offset
			kept[record.Offset] = string(record.Headers[0].Value)
		}

		require.OK(tp, records.Close())

		return len(kept) <= 4 // the last record of each key, the tombstone before it, and the current segment
	})

	return kept
}

func (tp *topic) forgetAllBut(kept map[int64]string) {
	tp.mu.Lock()
	defer tp.mu.Unlock()

	for offset := range tp.records[0] {
		if _, ok := kept[offset]; !ok {
			delete(tp.records[0], offset)
		}
	}
}

func TestTransactionalRecordsWithControlBatches(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	w := newWork(t)

	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Transaction.ID = tp.name
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Net.MaxOpenRequests = 1

	producer, err := sarama.NewSyncProducer(tp.brokers, config)
	running.CloseLater(t, producer, err)

	transaction := func(commit bool, ids ...string) {
		t.Helper()
		require.OK(t, producer.BeginTxn())

		messages := make([]*sarama.ProducerMessage, len(ids))
		for i, id := range ids {
			messages[i] = tp.record(0, "", id)
		}

		require.OK(t, producer.SendMessages(messages))

		if !commit {
			require.OK(t, producer.AbortTxn())

			return
		}

		require.OK(t, producer.CommitTxn())
		tp.note(messages)
	}

	for i := range 10 {
		batch := ids(string(rune('a'+i)), 20)

		if i%3 == 1 {
			transaction(false, batch...)
		} else {
			w.expect(batch...)
			transaction(true, batch...)
		}
	}

	committed := tp.config()
	committed.OverwriteSaramaConfig.Consumer.IsolationLevel = sarama.ReadCommitted

	stopWatching := tp.watch(w)
	stop := w.start(tp.subscriber(committed), tp.name, nil)
	w.awaitDone()
	tp.awaitCommitted(tp.ends()) // after the last record; no consumer receives the control record after that
	stop()
	stopWatching()
	w.requireOnce()

	again := newWorkInMemory(t) // the next consumer must only receive new records
	again.expect("next")
	transaction(true, "next")
	again.start(tp.subscriber(committed), tp.name, nil)
	again.awaitDone()
	tp.awaitCommitted(tp.ends())
	require.Equal(t, "what was handled", len(again.runs), 1)
}

// A group without a valid offset begins at the newest record unless it is told otherwise. It must not do so again.
func TestAGroupThatBeginsAtTheNewestRecordGoesOnFromThere(t *testing.T) {
	t.Parallel()

	for name, offset := range map[string]int64{
		"without an offset":              -1,
		"whose offset the log has lost":  1,
		"whose offset is beyond the end": 1000,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			tp := sharedTopic(t, 1, nil)
			tp.publish(0, ids("before", 3)...)
			require.OK(t, tp.admin.DeleteRecords(tp.name, map[int32]int64{0: 2}))

			if offset >= 0 {
				require.Eventually(t, "an offset is committed by hand", func() bool { return tp.commit(0, offset, "") == sarama.ErrNoError })
			}

			config := tp.config()
			config.OverwriteSaramaConfig.Consumer.Offsets.Initial = sarama.OffsetNewest

			w := newWorkInMemory(t)
			stop := w.start(tp.subscriber(config), tp.name, nil)
			tp.awaitCommitted(map[int32]int64{0: 3})
			stop() // before a record has come

			w.expect("meanwhile")
			tp.publish(0, "meanwhile")
			w.start(tp.subscriber(config), tp.name, nil)
			w.awaitDone()
			require.Equal(t, "what was handled", len(w.runs), 1)
		})
	}
}

// hasty is a tracer that publishes a record when it gets a partition, and passes it on when sarama knows of that.
type hasty struct {
	wmkafka.SaramaTracer
	sarama.ConsumerGroupHandler
	tp *topic
}

func (h hasty) WrapConsumerGroupHandler(wrapped sarama.ConsumerGroupHandler) sarama.ConsumerGroupHandler {
	h.ConsumerGroupHandler = wrapped

	return h
}

func (h hasty) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	known := claim.HighWaterMarkOffset()
	h.tp.publish(0, "hasty")
	require.Eventually(h.tp, "sarama knows of it", func() bool { return claim.HighWaterMarkOffset() > known })

	return h.ConsumerGroupHandler.ConsumeClaim(session, claim)
}

// What is delivered before the committed offset would be lost with the process.
func TestAGroupThatBeginsAtTheNewestRecordGetsNoneBeforeItsOffset(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	require.Eventually(t, "an offset is committed by hand", func() bool { return tp.commit(0, 1000, "") == sarama.ErrNoError })

	config := tp.config()
	config.OverwriteSaramaConfig.Consumer.Offsets.Initial = sarama.OffsetNewest
	config.Tracer = hasty{tp: tp}

	messages := messagesOf(t, tp.subscriber(config), tp.name)

	tp.awaitCommitted(map[int32]int64{0: 1})
	tp.publish(0, "next")
	clients.RequireNext(t, messages, "next")
}

func TestAnEmptyPartitionAndPartitionsThatAreAdded(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 3, nil)
	w := newWork(t)
	stopWatching := tp.watch(w)

	config := tp.config()
	config.OverwriteSaramaConfig.Metadata.RefreshFrequency = 300 * time.Millisecond
	w.start(tp.subscriber(config), tp.name, nil)

	publish := func(partition int32, prefix string) {
		t.Helper()
		batch := ids(prefix, 50)
		w.expect(batch...)
		tp.publish(partition, batch...)
	}

	publish(1, "first")
	w.awaitDone()
	tp.awaitCommitted(map[int32]int64{1: 50}) // there is nothing to commit for the other partitions
	publish(0, "second")
	w.awaitDone()

	require.OK(t, tp.admin.CreatePartitions(tp.name, 5, nil, false))
	require.Eventually(t, "the producer knows", func() bool {
		_ = tp.client.RefreshMetadata(tp.name)
		partitions, err := tp.client.WritablePartitions(tp.name)

		return err == nil && len(partitions) == 5
	})

	for partition := range int32(5) {
		publish(partition, fmt.Sprintf("added-%d", partition))
	}

	w.awaitDone()
	tp.awaitCommitted(tp.ends())
	stopWatching()
	w.requireOnce()
}

func TestWithoutAutoCommitAcksAreCommittedAtOnce(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	w := newWork(t)
	w.expect(ids("r", 200)...)
	tp.publish(0, w.ids...)
	stopWatching := tp.watch(w)

	config := tp.config()
	config.OverwriteSaramaConfig.Consumer.Offsets.AutoCommit.Enable = false
	stop := w.start(tp.subscriber(config), tp.name, nil)
	w.awaitDone()
	tp.awaitCommitted(tp.ends())

	w.expect("last")
	tp.publish(0, "last")
	w.awaitDone()
	stop() // commits the remaining offsets
	tp.awaitCommitted(tp.ends())
	stopWatching()
	w.requireOnce()
}

func TestATracerSeesEachRecordAndIsLeftNoneInHand(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 2, nil)
	w := newWork(t)
	w.expect(ids("r", 300)...)
	tp.spread(2, w.ids...)

	config := tp.config()
	config.Tracer = wmkafka.NewOTELSaramaTracer()
	stop := w.start(tp.subscriber(config), tp.name, nil)
	w.awaitDone()
	tp.spread(2, ids("more", 300)...)
	stop() // while records are in flight
}

// An offset is beyond the end when a topic was made again, or lost its newest records with a broker.
func TestAnOffsetBeyondTheEndIsReplacedByWhatIsDone(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	tp.publish(0, ids("r", 3)...)
	require.Eventually(t, "an offset is committed by hand", func() bool { return tp.commit(0, 1000, "") == sarama.ErrNoError })

	_, messages := sole(t, tp)

	for range 3 {
		require.Await(t, "a message", messages).Ack()
	}

	tp.awaitCommitted(map[int32]int64{0: 3})
}

func TestPartitionOffsetReturnsTheEndOfEachPartition(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 3, nil)
	tp.publish(0, "a", "b", "c")
	tp.publish(2, "d")

	sub := tp.subscriber(tp.config())
	defer func() { require.OK(t, sub.Close()) }()

	var offsets wmkafka.PartitionOffset

	require.Eventually(t, "the leader of the empty partition answers", func() bool {
		var err error

		offsets, err = sub.PartitionOffset(tp.name)

		return err == nil
	})
	require.Equal(t, "offsets", offsets, wmkafka.PartitionOffset{0: 3, 1: 0, 2: 1})
}
