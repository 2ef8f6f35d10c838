//go:build linux && !sharedservers

package prefetch_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func busy(*message.Message) error {
	time.Sleep(5 * time.Millisecond)

	return nil
}

// Report: parallel-consumer 203, where offsets were never committed again after a restart of the broker.
func TestABrokerThatIsKilledAndStartedAgain(t *testing.T) {
	t.Parallel()

	server := servers.StartPrivate(t, servers.NewKafka(t.TempDir()))
	tp := newTopic(t, server.Addr(), 3, nil)
	w := newWork(t)
	stopWatching := tp.watch(w)
	w.start(tp.subscriber(tp.config()), tp.name, busy)

	for _, prefix := range append(running.Some("before", "between"), "after") {
		batch := ids(prefix, 1000)
		w.expect(batch...)
		tp.spread(3, batch...)
		w.awaitDoneCount(len(w.ids) - 900) // so that it is at work

		if prefix != "after" {
			require.OK(t, server.Kill())
			require.OK(t, server.Start(t.Context()))
		}
	}

	w.awaitDone()
	tp.awaitCommitted(tp.ends())
	stopWatching()
	w.requireOnce()
}

func TestCloseDoesNotWaitForABrokerThatDoesNotAnswer(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	g := newGate(t, tp.brokers[0])
	way := newWay(g)
	config := tp.config()
	config.OverwriteSaramaConfig.Net.Proxy.Enable = true
	config.OverwriteSaramaConfig.Net.Proxy.Dialer = way
	config.OverwriteSaramaConfig.Metadata.Retry.Max = 0 // or the last attempt outlives the test

	sub, logger := tp.loggedSubscriber(config)
	clients.Subscribe(t, sub, tp.name)
	g.set(true)
	require.Eventually(t, "the subscriber reconnects", func() bool { return countLogged(logger, "Cannot reconnect") > 0 })
	way.vanished.Store(true)
	require.Await(t, "an attempt to connect", way.attempts)

	closed := running.Go(sub.Close)
	defer close(way.over)

	require.OK(t, require.Await(t, "the end of Close", closed))
}

func TestAPartitionWithoutALeaderStopsNoOther(t *testing.T) {
	t.Parallel()

	first := servers.StartPrivate(t, servers.NewKafka(t.TempDir()))
	tp := newTopic(t, first.Addr(), 1, nil)
	require.Eventually(t, "the first broker is the group's coordinator", func() bool {
		return tp.client.RefreshCoordinator(tp.group) == nil
	})

	second := servers.StartPrivate(t, first.Join(t.TempDir()))
	require.Eventually(t, "the second broker has a partition", func() bool {
		return tp.admin.CreatePartitions(tp.name, 2, [][]int32{{2}}, false) == nil
	})
	require.OK(t, second.Kill())
	require.Eventually(t, "it has no leader", func() bool {
		topics, err := tp.admin.DescribeTopics([]string{tp.name})
		require.OK(t, err)

		return slices.ContainsFunc(topics[0].Partitions, func(p *sarama.PartitionMetadata) bool { return p.Leader < 0 })
	})

	config := tp.config()
	config.OverwriteSaramaConfig.Consumer.Offsets.Initial = sarama.OffsetNewest

	messages := messagesOf(t, tp.subscriber(config), tp.name)

	tp.awaitCommitted(map[int32]int64{0: 0})
	tp.publish(0, "meanwhile")
	clients.RequireNext(t, messages, "meanwhile")

	require.OK(t, second.Start(t.Context()))
	tp.awaitCommitted(map[int32]int64{0: 1, 1: 0})
	require.OK(t, tp.client.RefreshMetadata(tp.name)) // for the producer
	tp.publish(1, "again")
	clients.RequireNext(t, messages, "again")
}

func TestAGroupCoordinatorThatMoves(t *testing.T) {
	t.Parallel()

	first := servers.StartPrivate(t, servers.NewKafka(t.TempDir()))
	second := servers.StartPrivate(t, first.Join(t.TempDir()))
	tp := newTopic(t, first.Addr(), 3, nil)
	w := newWork(t)
	stopWatching := tp.watch(w)
	w.start(tp.subscriber(tp.config()), tp.name, busy)

	work := func(prefix string) {
		t.Helper()
		batch := ids(prefix, 1000)
		w.expect(batch...)
		tp.spread(3, batch...)
		w.awaitDoneCount(len(w.ids) - 900) // so that it is at work
	}
	move := func(to int32) {
		t.Helper()

		const offsets = "__consumer_offsets"

		partitions, err := tp.client.Partitions(offsets)
		require.OK(t, err)

		assignment := make([][]int32, len(partitions))
		for i := range assignment {
			assignment[i] = []int32{to}
		}

		require.OK(t, tp.admin.AlterPartitionReassignments(offsets, assignment))
		require.Eventually(t, "the coordinator has moved", func() bool {
			_ = tp.client.RefreshCoordinator(tp.group)
			coordinator, err := tp.client.Coordinator(tp.group)

			return err == nil && coordinator.ID() == to
		})
	}

	require.Eventually(t, "both brokers are there", func() bool {
		return tp.client.RefreshMetadata() == nil && len(tp.client.Brokers()) == 2
	})
	work("first")

	here, err := tp.client.Coordinator(tp.group)
	require.OK(t, err)

	other := 3 - here.ID()
	move(other)
	work("moved")
	move(here.ID())
	work("back")

	w.awaitDone()
	tp.awaitCommitted(tp.ends())
	stopWatching()
	w.requireOnce()
	require.OK(t, second.Stop(context.Background()))
}
