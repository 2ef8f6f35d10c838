//go:build vitess

package vitess_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestHeartbeatCountsTheEventsOfAllShards(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "text")

	var upkeep sync.WaitGroup

	t.Cleanup(upkeep.Wait)
	upkeep.Go(func() { _ = s.ib.Run(t.Context()) })
	deliver(t, s.ib.Middleware(s.charge), order("low", lowCustomer), order("high", highCustomer), order("low", lowCustomer))

	require.Eventually(t, "the heartbeat has the counts", func() bool {
		processes, err := s.ib.Processes(t.Context())
		require.OK(t, err)

		return len(processes) == 1 && slices.ContainsFunc(processes[0].Consumers, func(c inbox.ProcessConsumer) bool {
			return fmt.Sprint(c.Consumer, c.Succeeded, c.Duplicates) == "billing2 1"
		})
	})

	require.Eventually(t, "the backlog is measured", func() bool {
		activity, err := s.ib.Activity(t.Context())
		require.OK(t, err)

		return len(activity) == 1 && slices.ContainsFunc(activity[0].Minutes, func(m inbox.ActivityMinute) bool { return m.HasBacklog })
	})
}
