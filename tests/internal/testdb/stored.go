package testdb

import (
	"context"
	"fmt"
	"iter"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// AwaitEmptyQueue waits until the inbox has no stored messages, not even dead letters.
func (db *DB) AwaitEmptyQueue(t testing.TB) {
	t.Helper()
	require.Eventually(t, "no stored messages", func() bool { return db.Count(t, "inbox_payloads") == 0 })
}

// Bury makes dead letters of messages. Their last error is cause.
func Bury(t testing.TB, ib *inbox.Inbox, consumer, topic string, cause error, messages ...*message.Message) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	sub, err := ib.Subscriber(consumer, broker, inbox.WithMaxAttempts(1), inbox.WithStoreOnFailure())
	if err != nil {
		t.Fatal(err)
	}

	delivered, err := sub.Subscribe(context.Background(), topic)
	if err != nil {
		t.Fatal(err)
	}

	fail := ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, cause })

	for _, msg := range messages {
		published := make(chan error, 1)
		go func() { published <- broker.Publish(topic, msg) }()

		failing := require.Await(t, "the message to bury", delivered)
		require.Equal(t, "the message to bury", failing.UUID, msg.UUID)

		if _, err := fail(failing); err == nil {
			t.Errorf("%s did not fail", msg.UUID)
		}

		failing.Nack()

		if err := require.Await(t, "the ack", published); err != nil {
			t.Fatal(err)
		}
	}

	if err := sub.Close(); err != nil {
		t.Fatal(err)
	}
}

// lister is an inbox, or a test's service that has one.
type lister interface {
	Entries(ctx context.Context, f inbox.Filter) iter.Seq2[inbox.Entry, error]
}

// Entries returns the events that match a filter.
func Entries(t testing.TB, ib lister, f inbox.Filter) (found []inbox.Entry) {
	t.Helper()

	for e, err := range ib.Entries(context.Background(), f) {
		if err != nil {
			t.Fatal(err)
		}

		found = append(found, e)
	}

	return found
}

// Dead returns the dead letters.
func Dead(t testing.TB, ib lister) []inbox.Entry {
	t.Helper()

	return Entries(t, ib, inbox.Filter{State: inbox.StateDead})
}

// AwaitDead waits until there are exactly n dead letters, and returns them.
func AwaitDead(t testing.TB, ib lister, n int) []inbox.Entry {
	t.Helper()
	require.Eventually(t, fmt.Sprint(n, " dead letters"), func() bool { return len(Dead(t, ib)) == n })

	return Dead(t, ib)
}

// Unfinished returns the events that are neither processed nor dead, the oldest first.
func Unfinished(t testing.TB, ib lister) []inbox.Entry {
	t.Helper()

	return Entries(t, ib, inbox.Filter{State: inbox.StateUnprocessed})
}
