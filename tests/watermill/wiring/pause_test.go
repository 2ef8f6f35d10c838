package wiring_test

import (
	"slices"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// awaitProcess returns the only process, once it meets a condition.
func (s plugged) awaitProcess(t *testing.T, what string, condition func(inbox.Process) bool) inbox.Process {
	t.Helper()

	var processes []inbox.Process

	require.Eventually(t, what, func() bool {
		var err error

		processes, err = s.Inbox.Processes(t.Context())
		require.OK(t, err)

		return len(processes) == 1 && condition(processes[0])
	})

	return processes[0]
}

func TestAProcessIgnoresAPause(t *testing.T) {
	t.Parallel()

	withPlugin(t, "only while it is alive, and only for a consumer under the middleware alone", func(t *testing.T, s plugged) {
		ignoring := func(p inbox.Process) []string {
			return slices.DeleteFunc([]string{"billing", "mailer", "unknown"}, func(name string) bool { return !p.IgnoresPause(name) })
		}

		sub, err := s.Inbox.Subscriber("mailer", running.NewBroker())
		require.OK(t, err)

		_, err = sub.Subscribe(t.Context(), "orders")
		require.OK(t, err)

		router, orders := s.newRouter(t), running.NewBroker()
		router.AddConsumerHandler("billing", "orders", orders, doNothing)

		stop := running.Run(t, router)
		orders.DeliverIDs(t, "e1")

		p := s.awaitProcess(t, "both consumers", func(p inbox.Process) bool { return len(p.Consumers) == 2 && p.Consumers[1].Subscribed })
		require.Equal(t, "consumers beside a subscription", ignoring(p), []string{"billing"})

		require.OK(t, sub.Close())

		p = s.awaitProcess(t, "the end of the subscription", func(p inbox.Process) bool { return p.Consumers[1].Unsubscribed })
		require.Equal(t, "consumers after the subscription", ignoring(p), []string{"billing"})

		stop()

		p = s.awaitProcess(t, "the end of the process", func(p inbox.Process) bool { return p.State == inbox.ProcessStopped })
		require.Equal(t, "consumers of a stopped process", ignoring(p), []string{})
	})
}
