package managed_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// The test follows "Subscribers" in docs/monitoring.md.
func TestTheBacklogShowsThatWatermillsSubscriberIsGone(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	backlog := func() int {
		queue, err := r.admin.QueueDeclarePassive(r.queue, true, false, false, false, nil)
		require.OK(t, err)

		return queue.Messages
	}

	_, sub := r.withFixedQueue(r.queue)
	orders := clients.Subscribe(t, sub, r.topic)
	r.publish("handled")
	clients.RequireNext(t, orders, "handled")
	require.Equal(t, "the backlog with a subscriber", backlog(), 0)

	require.OK(t, sub.Close())
	r.publish("waiting")
	require.Eventually(t, "a backlog", func() bool { return backlog() > 0 })
}
