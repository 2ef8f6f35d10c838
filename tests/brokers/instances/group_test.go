// Package instances_test measures how the instances of a service share a topic, and what a sick instance costs the
// others. It uses only the public API, so `make test_released SUITES=./tests/brokers/instances` runs it on a release.
// With -v, each case prints its figures.
package instances_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestMain(m *testing.M) {
	running.SetParallel(8) // the tests mostly wait for their handlers
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

// defaultPrefetch is the presets' default.
const defaultPrefetch = 16

// group is a topic, and the instances of the service that consumes it. The topic is also the consumer's name.
type group struct {
	t     *testing.T
	topic string

	// The settings of the next instance and the next messages.
	preset  clients.Preset
	payload []byte

	published int
	seen      sync.Map     // the ids of the handled events
	handled   atomic.Int64 // distinct events
}

func newGroup(t *testing.T, broker string) *group {
	t.Helper()

	preset := clients.PresetOf(t, broker)
	preset.Prefetch, preset.Logger = defaultPrefetch, running.Log(t)

	return &group{t: t, topic: clients.NewName(), preset: preset}
}

// keyOf gives each event its own ordering key.
func keyOf(msg *message.Message) string { return msg.UUID }

// publish publishes count events, whose ids begin with kind.
func (g *group) publish(kind string, count int) {
	g.t.Helper()

	direct := clients.PresetOf(g.t, g.preset.Broker)
	direct.Key = keyOf

	publisher, err := direct.NewPublisher()
	require.OK(g.t, err)

	for range count {
		g.published++
		require.OK(g.t, publisher.Publish(g.topic, message.NewMessage(kind+strconv.Itoa(g.published), g.payload)))
	}

	require.OK(g.t, publisher.Close())
}

// handler handles a message. ctx ends when the instance stops.
type handler func(ctx context.Context, msg *message.Message) error

// takes returns a handler that needs d for a good event, and fails at once for a bad event.
func takes(d time.Duration) handler {
	return func(ctx context.Context, msg *message.Message) error {
		if strings.HasPrefix(msg.UUID, "bad") {
			return errors.New("a bad event")
		}

		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

var (
	quick = takes(10 * time.Millisecond)
	busy  = takes(200 * time.Millisecond)
	slow  = takes(2 * time.Second)
	hung  = takes(time.Hour)
)

// instance is a subscriber with its own connection.
type instance struct {
	received, handled atomic.Int64
	started           []string // the ids of the received messages, in order; read it only after stop
	stop              func()
}

func (g *group) start(handle handler) *instance {
	g.t.Helper()

	subscriber, err := g.preset.NewSubscriber(g.topic)
	require.OK(g.t, err)

	ctx, cancel := context.WithCancel(context.Background())

	var working sync.WaitGroup

	in := &instance{stop: func() {
		cancel()
		require.OK(g.t, subscriber.Close())
		working.Wait()
	}}
	g.t.Cleanup(in.stop)

	messages, err := subscriber.Subscribe(ctx, g.topic)
	require.OK(g.t, err)

	working.Go(func() {
		for msg := range messages {
			in.received.Add(1)
			in.started = append(in.started, msg.UUID)
			working.Go(func() { g.answer(in, msg, handle(ctx, msg)) })
		}
	})

	return in
}

func (g *group) answer(in *instance, msg *message.Message, err error) {
	if err != nil {
		msg.Nack()

		return
	}

	_, again := g.seen.LoadOrStore(msg.UUID, true)
	if !again {
		in.handled.Add(1)
		g.handled.Add(1)
	}

	msg.Ack()
}

// awaitAllBut waits until at most the given number of published events is unhandled.
func (g *group) awaitAllBut(unhandled int) {
	g.t.Helper()

	want := g.published - unhandled
	require.Eventually(g.t, strconv.Itoa(want)+" events are handled", func() bool { return int(g.handled.Load()) >= want })
}

func requireAtMost(t *testing.T, what string, got, most int) {
	t.Helper()

	if got > most {
		t.Errorf("%s: got %d, want at most %d", what, got, most)
	}
}
