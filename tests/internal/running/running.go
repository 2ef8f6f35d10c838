// Package running runs Watermill routers in tests, and publishes and collects messages.
package running

import (
	"context"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// NewRouter returns a router without a log, which gives its handlers [require.Patience] to finish when it closes.
func NewRouter(t testing.TB) *message.Router {
	t.Helper()

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: require.Patience}, watermill.NopLogger{})
	require.OK(t, err)

	return router
}

// Run starts the router and waits until it is running. The router is closed when stop is called or the test ends.
func Run(t testing.TB, router *message.Router) (stop func()) {
	t.Helper()

	stopped := make(chan error, 1)

	go func() { stopped <- router.Run(context.Background()) }()

	select {
	case <-router.Running():
	case err := <-stopped:
		require.OK(t, err) // without an error, the router has already run and closed

		stopped <- nil
	case <-time.After(require.Patience):
		t.Fatalf("waited %s for the router to run", require.Patience)
	}

	var once sync.Once // after a t.Fatal in a sync.OnceFunc, the second call would panic

	stop = func() {
		once.Do(func() {
			require.OK(t, router.Close())
			require.OK(t, require.Await(t, "the router to stop", stopped))
		})
	}
	t.Cleanup(stop)

	return stop
}

// NewPubSub returns an in-memory Pub/Sub, and closes it after the test. Its Publish returns when all subscribers have
// acked, and it redelivers nacked messages at once.
func NewPubSub(t testing.TB) *gochannel.GoChannel {
	t.Helper()

	pubsub := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})
	t.Cleanup(func() { require.OK(t, pubsub.Close()) })

	return pubsub
}

// CloseLater takes the results of a client's constructor, and closes the client after the test.
func CloseLater(t testing.TB, client io.Closer, err error) {
	t.Helper()
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, client.Close()) })
}

// Publish publishes a message and waits for Publish to return. If the Pub/Sub waits for acks, this is when all
// subscribers have acked the message, however often it was delivered.
func Publish(t testing.TB, publisher message.Publisher, topic string, msg *message.Message) {
	t.Helper()

	done := make(chan error, 1)

	go func() { done <- publisher.Publish(topic, msg) }()

	require.OK(t, require.Await(t, "the ack of "+msg.UUID, done))
}

// Collect subscribes to a topic and acks everything. arrived returns the messages received so far.
func Collect(t testing.TB, subscriber message.Subscriber, topic string) (arrived func() []*message.Message) {
	t.Helper()

	messages, err := subscriber.Subscribe(context.Background(), topic)
	require.OK(t, err)

	var (
		mu  sync.Mutex
		all []*message.Message
	)

	go func() {
		for msg := range messages {
			mu.Lock()
			all = append(all, msg)
			mu.Unlock()
			msg.Ack()
		}
	}()

	return func() []*message.Message {
		mu.Lock()
		defer mu.Unlock()

		return slices.Clone(all)
	}
}
