package prefetch_test

import (
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// After a crash without that commit, the group would start at the newest record again, and skip the records in between.
func TestANewKafkaGroupCommitsTheNewestOffsetWithoutWaitingForAutoCommit(t *testing.T) {
	t.Parallel()

	tp := newTopic(t, address(t, "kafka"), 1, nil)
	tp.publish(0, "history")

	config := tp.config()
	config.OverwriteSaramaConfig.Consumer.Offsets.Initial = sarama.OffsetNewest
	config.OverwriteSaramaConfig.Consumer.Offsets.AutoCommit.Interval = time.Hour

	messagesOf(t, tp.subscriber(config), tp.name)
	tp.awaitCommitted(map[int32]int64{0: 1})
}

func TestAnOffsetThatWasCommittedForADeletedTopicIsRewound(t *testing.T) {
	t.Parallel()

	all := ids("m", 2)
	tp := newTopic(t, address(t, "kafka"), 1, nil)
	tp.publish(0, all...)

	config := tp.config()
	config.OverwriteSaramaConfig.Consumer.Offsets.AutoCommit.Enable = false // so that the rewind needs its own commit

	first := tp.subscriber(config)
	requireInOrder(t, messagesOf(t, first, tp.name), all)
	tp.awaitCommitted(tp.ends())
	require.OK(t, first.Close())

	tp.changeCommittedTopicID()
	requireInOrder(t, messagesOf(t, tp.subscriber(config), tp.name), all)
}

// changeCommittedTopicID makes the offset of partition 0 look as if it belonged to an earlier topic of the same name.
func (tp *topic) changeCommittedTopicID() {
	tp.Helper()

	offsets, err := tp.admin.ListConsumerGroupOffsets(tp.group, nil)
	require.OK(tp, err)

	committed := offsets.GetBlock(tp.name, 0)
	request := &sarama.OffsetCommitRequest{
		Version: 2, ConsumerGroup: tp.group, ConsumerGroupGeneration: sarama.GroupGenerationUndefined, RetentionTime: -1,
	}
	request.AddBlock(tp.name, 0, committed.Offset, 0, committed.Metadata+"-earlier") // the metadata ends with the id

	coordinator, err := tp.client.Coordinator(tp.group)
	require.OK(tp, err)

	answer, err := coordinator.CommitOffset(request)
	require.OK(tp, err)
	require.Equal(tp, "the commit's result", answer.Errors[tp.name][0], sarama.ErrNoError)
}
