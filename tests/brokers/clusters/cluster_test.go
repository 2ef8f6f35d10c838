//go:build linux && clusters

// Package clusters_test runs the presets on three-node clusters on loopback, while nodes are killed and frozen. Run it
// with .ci/run clusters.
//
// Each broker has one test function, named Test<Broker>Cluster, with a subtest for each fault. No test is parallel, so
// one cluster runs at a time.
package clusters_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// resumeWithin is how long a service may stand still after a node has failed.
const resumeWithin = 90 * time.Second

// node is a server of a cluster.
type node interface {
	servers.Server
	Freeze() error
	Thaw() error
}

// startNodes starts the nodes at the same time, and kills them after the test.
func startNodes[N node](t *testing.T, nodes []N) {
	t.Helper()

	var starting sync.WaitGroup

	failures := make([]error, len(nodes))

	for i, n := range nodes {
		t.Cleanup(func() { require.OK(t, n.Kill()) })
		starting.Go(func() { failures[i] = n.Start(t.Context()) })
	}

	starting.Wait()
	require.OK(t, errors.Join(failures...))
}

// traffic publishes events continuously, and acks and records the events that arrive.
type traffic struct {
	mu        sync.Mutex
	confirmed []string // the ids for which Publish has succeeded
	received  map[string]bool
}

// startTraffic subscribes and starts publishing. After the test, it closes the publisher and the subscriber.
func startTraffic(t *testing.T, pub message.Publisher, sub message.Subscriber, topic string) *traffic {
	t.Helper()

	var running sync.WaitGroup

	t.Cleanup(func() {
		err := errors.Join(pub.Close(), sub.Close())
		running.Wait()
		require.OK(t, err)
	})

	messages, err := sub.Subscribe(context.Background(), topic)
	require.OK(t, err)

	tr := &traffic{received: make(map[string]bool)}

	running.Go(func() { tr.receive(messages) })
	running.Go(func() { tr.publish(t.Context(), pub, topic) })

	return tr
}

func (tr *traffic) receive(messages <-chan *message.Message) {
	for msg := range messages {
		tr.mu.Lock()
		tr.received[msg.UUID] = true
		tr.mu.Unlock()
		msg.Ack()
	}
}

// publish repeats an event until it is confirmed, as an outbox relay does.
func (tr *traffic) publish(ctx context.Context, pub message.Publisher, topic string) {
	pace := time.NewTicker(20 * time.Millisecond)
	defer pace.Stop()

	for n := 0; ctx.Err() == nil; <-pace.C {
		id := fmt.Sprintf("event-%d", n)
		if pub.Publish(topic, message.NewMessage(id, nil)) != nil {
			continue
		}

		n++

		tr.mu.Lock()
		tr.confirmed = append(tr.confirmed, id)
		tr.mu.Unlock()
	}
}

// requireFlowing waits until ten more events are confirmed, and these and all earlier events have arrived.
func (tr *traffic) requireFlowing(t *testing.T) {
	t.Helper()

	begin := time.Now()

	tr.mu.Lock()
	goal := len(tr.confirmed) + 10
	tr.mu.Unlock()

	require.EventuallyWithin(t, resumeWithin, "new events are confirmed, and all confirmed events arrive", func() bool {
		return tr.arrivedInSequence() >= goal
	})
	t.Logf("%d events had arrived after %s", goal, time.Since(begin).Round(100*time.Millisecond))
}

// arrivedInSequence returns the number of confirmed events before the first that is missing.
func (tr *traffic) arrivedInSequence() int {
	tr.mu.Lock()
	defer tr.mu.Unlock()

	for i, id := range tr.confirmed {
		if !tr.received[id] {
			return i
		}
	}

	return len(tr.confirmed)
}
