//go:build linux && clusters

package clusters_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// arrivals records the first arrival of each event, as the inbox would.
type arrivals struct {
	mu  sync.Mutex
	ids []string
}

func (a *arrivals) record(messages <-chan *message.Message) {
	for msg := range messages {
		a.mu.Lock()
		if !slices.Contains(a.ids, msg.UUID) {
			a.ids = append(a.ids, msg.UUID)
		}
		a.mu.Unlock()

		msg.Ack()
	}
}

// await waits until the events that the traffic has confirmed so far have arrived, and reports whether they came in order.
func (a *arrivals) await(t *testing.T, events *traffic) (inOrder bool) {
	t.Helper()

	events.mu.Lock()
	confirmed := slices.Clone(events.confirmed)
	events.mu.Unlock()

	require.EventuallyWithin(t, resumeWithin, "the ordered service has all events", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()

		inOrder = len(a.ids) >= len(confirmed) && slices.Equal(a.ids[:len(confirmed)], confirmed)

		return inOrder || !slices.ContainsFunc(confirmed, func(id string) bool { return !slices.Contains(a.ids, id) })
	})

	return inOrder
}

// besideOrderedService runs a fault while a new consumer reads all events under one ordering key. The consumer must keep the
// order, or log that it cannot.
func (c *natsCluster) besideOrderedService(fault func(*testing.T)) func(*testing.T) {
	return func(t *testing.T) {
		t.Helper()
		c.awaitLeaderOf(t, "orders")

		logger := watermill.NewCaptureLogger()
		url, inOrder := c.addresses()
		sub, err := nats.NewDurableSubscriber(url, "shipping"+watermill.NewShortUUID(), inOrder, nats.WithLogger(logger),
			nats.WithOrderingKey(func(*message.Message) string { return "all" }))
		require.OK(t, err)

		var (
			arrived   arrivals
			recording sync.WaitGroup
		)

		defer func() {
			require.OK(t, sub.Close())
			recording.Wait()
		}()

		messages, err := sub.Subscribe(context.Background(), "orders")
		require.OK(t, err)
		recording.Go(func() { arrived.record(messages) })

		hasWarned := func() bool {
			lines := fmt.Sprint(logger.Captured())

			return strings.Contains(lines, "WithOrderingKey cannot keep") || strings.Contains(lines, "not redelivered in time")
		}

		require.Equal(t, "in order before the fault", arrived.await(t, c.events), true)
		require.Equal(t, "warned before the fault", hasWarned(), false)

		fault(t)

		kept := arrived.await(t, c.events)
		t.Logf("order kept: %t, warned: %t", kept, hasWarned())
		require.Equal(t, "keeps the order or warns", kept || hasWarned(), true)
	}
}
