//go:build vitess

package vitess_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// The middle shard gets rows from both old shards, so this splits and merges.
//
//nolint:paralleltest // it needs all processors
func TestReshardUnderLoad(t *testing.T) {
	const perRound, orderedPerRound, minEvents, waiting = 200, 40, 10_000, 300

	from, to := []string{"-80", "80-"}, []string{"-55", "55-aa", "aa-"}
	k := startKeyspace(t, from)
	s := newService(t, k, "integer")
	require.OK(t, k.addShards(t.Context(), to))

	// These messages stay stored during the reshard, with the same sequence numbers on both shards.
	require.OK(t, s.ib.Pause(t.Context(), "paused"))
	s.consume(t, "paused", s.charge, inbox.WithOrderingKey(customerOf)).Deliver(t, orders("p", waiting)...)

	var (
		handler         = s.ib.Middleware(s.charge)
		broker          = s.consume(t, "ordered", s.charge, inbox.WithOrderingKey(customerOf))
		direct, ordered []*message.Message
		switched        atomic.Bool
		load            sync.WaitGroup
		underWay        = make(chan struct{})
	)

	defer load.Wait()
	defer switched.Store(true)

	load.Go(func() {
		for round, roundsAfter := 0, 0; !t.Failed() && (roundsAfter < 5 || len(direct) < minEvents); round++ {
			for range orderedPerRound {
				ordered = append(ordered, order(fmt.Sprint("o", len(ordered)), len(ordered)%30))
				broker <- ordered[len(ordered)-1]
			}

			direct = append(direct, orders(fmt.Sprint("d", round, "-"), perRound)...)
			deliver(t, handler, direct[len(direct)-perRound:]...)

			if round == 5 {
				close(underWay)
			}

			if switched.Load() {
				roundsAfter++
			}
		}
	})

	require.Await(t, "the load", underWay)
	k.reshard(t, from, to)
	switched.Store(true)
	load.Wait()

	for _, msg := range ordered {
		require.Await(t, "the ack of "+msg.UUID, msg.Acked())
	}

	stats, err := s.ib.Stats(t.Context())
	require.OK(t, err)
	require.Equal(t, "messages of the paused consumer", stats.Consumers[len(stats.Consumers)-1].Received, waiting)
	require.OK(t, s.ib.Resume(t.Context(), "paused"))

	events := len(direct) + len(ordered) + waiting

	s.awaitIdle(t)
	s.requireOnce(t, events)
	s.requireInOrder(t, "o")
	s.requireInOrder(t, "p")

	require.Equal(t, "failed redeliveries", deliver(t, handler, direct...), 0)
	broker.Deliver(t, copies(ordered)...)
	s.awaitIdle(t)
	s.requireOnce(t, events)
	t.Logf("%d events, each delivered twice", events)
}

// The same inbox starts on an unsharded keyspace, and follows it to two and four shards.
//
//nolint:paralleltest // it starts seven shards
func TestReshardKeepsTheWorkPerEvent(t *testing.T) {
	layouts := [][]string{{"0"}, {"-80", "80-"}, {"-40", "40-80", "80-c0", "c0-"}}
	k := startKeyspace(t, layouts[0])
	s := planService(t, k, "integer")
	s.createTables(t)

	for i, shards := range layouts {
		if i > 0 {
			s.applyVSchema(t)
			require.OK(t, k.addShards(t.Context(), shards))
			k.reshard(t, layouts[i-1], shards)
		}

		s.requireWorkPerEvent(t, shards)
	}
}
