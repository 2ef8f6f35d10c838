package stored_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// broker is a subscriber that only delivers what the test sends. It never redelivers by itself. The test sees the ack
// or nack on the message that it has sent.
type broker struct {
	mu    sync.Mutex
	feeds map[string]chan *message.Message

	closed        chan struct{}
	subscriptions sync.WaitGroup
	taken         atomic.Int64 // messages that a subscriber has received
}

func newBroker() *broker {
	return &broker{feeds: make(map[string]chan *message.Message), closed: make(chan struct{})}
}

func (b *broker) feed(topic string) chan *message.Message {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.feeds[topic] == nil {
		b.feeds[topic] = make(chan *message.Message)
	}

	return b.feeds[topic]
}

// Subscribe adds a subscription. A topic's messages are shared among its subscriptions.
func (b *broker) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	feed, out := b.feed(topic), make(chan *message.Message)

	b.subscriptions.Go(func() {
		defer close(out)

		for {
			var msg *message.Message

			select {
			case msg = <-feed:
			case <-ctx.Done():
				return
			case <-b.closed:
				return
			}

			select {
			case out <- msg:
				b.taken.Add(1)
			case <-ctx.Done():
				return
			case <-b.closed:
				return
			}
		}
	})

	return out, nil
}

// Close ends all subscriptions.
func (b *broker) Close() error {
	close(b.closed)
	b.subscriptions.Wait()

	return nil
}

// send returns when a subscriber has received each message.
func (b *broker) send(t testing.TB, topic string, messages ...*message.Message) {
	t.Helper()

	for _, msg := range messages {
		select {
		case b.feed(topic) <- msg:
		case <-time.After(require.Patience):
			t.Fatalf("waited %s for somebody to take message %q", require.Patience, msg.UUID)
		}
	}
}

// deliver sends all messages, and then requires their acks.
func (b *broker) deliver(t testing.TB, topic string, messages ...*message.Message) {
	t.Helper()
	b.send(t, topic, messages...)
	requireAcked(t, messages...)
}

// store returns when the events are stored, one after the other.
func (b *broker) store(t testing.TB, ids ...string) {
	t.Helper()

	for _, id := range ids {
		b.deliver(t, orders, delivery(id))
	}
}

// awaitTaken returns when subscribers have received this many messages in total.
func (b *broker) awaitTaken(t testing.TB, n int) {
	t.Helper()
	require.Eventually(t, "messages are taken", func() bool { return b.taken.Load() >= int64(n) })
}

// awaitUnsubscribed returns when all subscriptions have ended, through Close or through their contexts.
func (b *broker) awaitUnsubscribed(t testing.TB) {
	t.Helper()

	ended := make(chan struct{})

	go func() {
		b.subscriptions.Wait()
		close(ended)
	}()

	require.Await(t, "the subscriptions to end", ended)
}

// delivery returns a new message for an event, as a broker does for each delivery.
func delivery(id string) *message.Message {
	return message.NewMessage(id, message.Payload("payload of "+id))
}

func deliveries(ids ...string) []*message.Message {
	messages := make([]*message.Message, len(ids))
	for i, id := range ids {
		messages[i] = delivery(id)
	}

	return messages
}

func requireAcked(t testing.TB, messages ...*message.Message) {
	t.Helper()

	for _, msg := range messages {
		require.Equal(t, "message "+msg.UUID+" is acked", running.AwaitAnswer(t, msg), true)
	}
}

func requireNacked(t testing.TB, messages ...*message.Message) {
	t.Helper()

	for _, msg := range messages {
		require.Equal(t, "message "+msg.UUID+" is acked", running.AwaitAnswer(t, msg), false)
	}
}

func isClosed[T any](ch <-chan T) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
