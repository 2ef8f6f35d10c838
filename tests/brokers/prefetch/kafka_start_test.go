package prefetch_test

import (
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// After a crash without that commit, the group would start at the newest record again, and skip the records in between.
func TestANewKafkaGroupCommitsTheNewestOffsetWithoutWaitingForAutoCommit(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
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
	tp := sharedTopic(t, 1, nil)
	tp.publish(0, all...)

	config := tp.config()
	config.OverwriteSaramaConfig.Consumer.Offsets.AutoCommit.Enable = false // so that the rewind needs its own commit

	first := tp.subscriber(config)
	clients.RequireNext(t, messagesOf(t, first, tp.name), all...)
	tp.awaitCommitted(tp.ends())
	require.OK(t, first.Close())

	tp.changeCommittedTopicID()
	clients.RequireNext(t, messagesOf(t, tp.subscriber(config), tp.name), all...)
}

// changeCommittedTopicID makes the offset of partition 0 look as if it belonged to an earlier topic of the same name.
func (tp *topic) changeCommittedTopicID() {
	tp.Helper()

	offsets, err := tp.admin.ListConsumerGroupOffsets(tp.group, nil)
	require.OK(tp, err)

	committed := offsets.GetBlock(tp.name, 0)
	result := tp.commit(0, committed.Offset, committed.Metadata+"-earlier") // the metadata ends with the id
	require.Equal(tp, "the commit's result", result, sarama.ErrNoError)
}
