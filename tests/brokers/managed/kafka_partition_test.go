package managed_test

import (
	"slices"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// The test follows docs/warnings.md#kafka-missing-offset.
func TestKafkaPresetFollowsAResetOfOnePartition(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 2)
	tp.publish(0, "handled", "waiting")
	tp.publish(1, "history", "wanted")
	tp.commit(0, 1)

	old := tp.subscriber()
	clients.Subscribe(t, old, tp.name)
	tp.log.await(t, "ERROR", "kafka-missing-offset", "kafka_partition:1")
	require.OK(t, old.Close())

	tp.commit(1, 1)

	messages := clients.Subscribe(t, tp.subscriber(), tp.name)
	received := make([]string, 2)

	for i := range received {
		msg := require.Await(t, "a record", messages)
		msg.Ack()
		received[i] = msg.UUID
	}

	slices.Sort(received)
	require.Equal(t, "records", received, []string{"waiting", "wanted"})
	tp.awaitCommitted(0, 2)
	tp.awaitCommitted(1, 2)
}
