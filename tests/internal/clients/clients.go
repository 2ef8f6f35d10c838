// Package clients connects tests to real brokers: through the presets, through Watermill's packages, and through the brokers' own
// clients. A function that takes a test closes its clients after that test.
package clients

import (
	"context"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// NewName returns a name that no other test uses. Every broker accepts it for a topic or a group.
func NewName() string { return "orders_" + strings.ToLower(watermill.NewULID()) }

// Publish publishes a message without a payload for each id, one at a time.
func Publish(t testing.TB, pub message.Publisher, topic string, ids ...string) {
	t.Helper()

	for _, id := range ids {
		require.OK(t, pub.Publish(topic, message.NewMessage(id, nil)))
	}
}

// Subscribe returns the messages of a topic until the subscriber is closed.
func Subscribe(t testing.TB, sub message.Subscriber, topic string) <-chan *message.Message {
	t.Helper()

	messages, err := sub.Subscribe(context.Background(), topic)
	require.OK(t, err)

	return messages
}

// Take returns the next n messages, without an ack.
func Take(t testing.TB, messages <-chan *message.Message, n int) (taken []*message.Message) {
	t.Helper()

	for range n {
		taken = append(taken, require.Await(t, "a message", messages))
	}

	return taken
}

// RequireNext acks the next messages, which must have these ids.
func RequireNext(t testing.TB, messages <-chan *message.Message, ids ...string) {
	t.Helper()

	for _, id := range ids {
		msg := require.Await(t, "message "+id, messages)
		if msg == nil {
			t.Fatalf("the subscription has ended before message %s", id)
		}

		msg.Ack()
		require.Equal(t, "the next message", msg.UUID, id)
	}
}
