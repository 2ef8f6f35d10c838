package prefetch_test

import (
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestATopicThatIsRecreatedUnderItsConsumerIsReadFromTheStart(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	config := tp.config()
	config.OverwriteSaramaConfig.Metadata.AllowAutoTopicCreation = false
	config.OverwriteSaramaConfig.Consumer.Retry.Backoff = 2 * time.Second // the new topic grows beyond the old offset meanwhile

	w := newWork(t)
	w.start(tp.subscriber(config), tp.name, nil)
	w.expect(ids("old", 40)...)
	tp.publish(0, ids("old", 40)...)
	tp.awaitCommitted(map[int32]int64{0: 40})

	require.OK(t, tp.admin.DeleteTopic(tp.name))
	require.Eventually(t, "the topic is created again", func() bool {
		return tp.admin.CreateTopic(tp.name, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1}, false) == nil
	})

	w.expect(ids("new", 100)...)
	tp.publish(0, ids("new", 100)...)
	w.awaitDone()
	w.requireOnce()
}
