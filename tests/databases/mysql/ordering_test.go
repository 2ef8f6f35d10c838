package mysql_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// prefetchingBroker delivers without waiting for acks, so a backlog is stored in a few transactions.
type prefetchingBroker chan *message.Message

func (b prefetchingBroker) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	context.AfterFunc(ctx, func() { close(b) })

	return b, nil
}

func (prefetchingBroker) Close() error { return nil }

// queue is a subscription in store-then-process mode.
type queue struct {
	broker   prefetchingBroker
	messages <-chan *message.Message
}

func subscribe(t *testing.T, ib *inbox.Inbox, opts ...inbox.SubscriberOption) *queue {
	t.Helper()

	broker := make(prefetchingBroker)
	sub, err := ib.Subscriber("billing", broker, opts...)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	messages, err := sub.Subscribe(context.WithoutCancel(t.Context()), "orders")
	require.OK(t, err)

	return &queue{broker, messages}
}

func (q *queue) publish(ids ...string) {
	for _, id := range ids {
		q.broker <- message.NewMessage(id, nil)
	}
}

func (q *queue) ack(t *testing.T, n int) {
	t.Helper()

	for range n {
		require.Await(t, "a message", q.messages).Ack()
	}
}

var byLastDigit = inbox.WithOrderingKey(func(msg *message.Message) string { return msg.UUID[len(msg.UUID)-1:] })

func awaitStored(t *testing.T, db *testdb.DB, n int) {
	t.Helper()
	require.Eventually(t, fmt.Sprint(n, " messages are stored"), func() bool { return db.Int(t, "SELECT count(*) FROM inbox_payloads") == n })
}

// A process remembers how far each ordering key has come, and TRUNCATE resets the numbering.
func TestOrderedMessageAfterTheNumberingRestarts(t *testing.T) {
	t.Parallel()

	db := open(t)
	q := subscribe(t, db.New(t), byLastDigit)
	q.publish("a1", "b1", "c1")
	q.ack(t, 3)
	awaitStored(t, db, 0)

	db.Exec(t, "TRUNCATE inbox_payloads")
	q.publish("d1")
	q.ack(t, 1)
	awaitStored(t, db, 0)
}
