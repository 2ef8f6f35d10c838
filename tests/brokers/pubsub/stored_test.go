package pubsub_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// stored makes the suite read what inbox.Subscriber dispatches. Several messages are dispatched at a time, and others
// pass a message that waits for its next attempt, so the broker's order is not kept.
func stored(engine testdb.Engine, opts ...inbox.SubscriberOption) mode {
	return mode{start: func(t *testing.T) between {
		t.Helper()

		return startStored(t, engine, opts...)
	}}
}

// storedFromQueues is for brokers that share a queue's or group's messages among several subscriptions, each with one
// message in flight.
func storedFromQueues(engine testdb.Engine) mode { return stored(engine, inbox.WithIngest(4)) }

// storedInOrder gives all messages of a topic the same ordering key, which keeps the broker's order: messages are
// dispatched one at a time, in the order in which they were stored, and wait for one that is retried.
func storedInOrder(engine testdb.Engine) mode {
	m := stored(engine, inbox.WithOrderingKey(func(*message.Message) string { return "all" }))
	m.ordered = true

	return m
}

func startStored(t *testing.T, engine testdb.Engine, opts ...inbox.SubscriberOption) between {
	t.Helper()

	opts = append([]inbox.SubscriberOption{
		inbox.WithBackoff(10*time.Millisecond, 100*time.Millisecond),
		inbox.WithMaxAttempts(1000),      // the suite nacks some messages very often
		inbox.WithLease(6 * time.Second), // messages that the suite does not read are returned after half of this time
	}, opts...)

	acked := tally{counts: make(map[string]int)}
	// The suite subscribes several times to one topic, and means these subscriptions to share its messages.
	ib := database(t, engine).New(t, inbox.WithHooks(inbox.Hooks{Processed: acked.add}), inbox.WithoutWarnings("second-subscription"))

	t.Cleanup(func() { requireOnce(t, acked.counts) }) // runs after the subscribers are closed

	return func(t *testing.T, sub message.Subscriber, consumer string) message.Subscriber {
		t.Helper()

		opts := opts
		if consumer == "" {
			consumer = watermill.NewUUID()
			opts = append(slices.Clip(opts), inbox.WithIngest(1)) // because each subscription receives all messages
		}

		s, err := ib.Subscriber(consumer, sub, opts...)
		require.OK(t, err)

		return s
	}
}

// tally counts the acks that have completed an event.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func (a *tally) add(_ context.Context, ev inbox.Event) {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.counts[inbox.KeyOf(ev).String()]++
}
