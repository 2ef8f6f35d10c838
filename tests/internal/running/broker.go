package running

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// Broker is a subscriber for one Subscribe that has many messages in flight and awaits their acks. GoChannel does only one
// or the other.
type Broker chan *message.Message

// NewBroker returns a broker without messages.
func NewBroker() Broker { return make(Broker) }

// Subscribe returns the delivered messages until ctx ends.
func (b Broker) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	context.AfterFunc(ctx, func() { close(b) })

	return b, nil
}

// Close does nothing.
func (Broker) Close() error { return nil }

// Deliver delivers all messages in order, and then waits for their acks.
func (b Broker) Deliver(t testing.TB, messages ...*message.Message) {
	t.Helper()

	for _, msg := range messages {
		b <- msg
	}

	for _, msg := range messages {
		require.Await(t, "the ack of "+msg.UUID, msg.Acked())
	}
}

// DeliverIDs is Deliver for empty messages.
func (b Broker) DeliverIDs(t testing.TB, ids ...string) {
	t.Helper()

	messages := make([]*message.Message, len(ids))
	for i, id := range ids {
		messages[i] = message.NewMessage(id, nil)
	}

	b.Deliver(t, messages...)
}
