package mysql_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// queue is a subscription in store-then-process mode.
type queue struct {
	broker   running.Broker
	messages <-chan *message.Message
}

func subscribe(t *testing.T, ib *inbox.Inbox, opts ...inbox.SubscriberOption) *queue {
	t.Helper()

	broker := running.NewBroker()
	sub, err := ib.Subscriber("billing", broker, opts...)
	running.CloseLater(t, sub, err)

	messages, err := sub.Subscribe(context.WithoutCancel(t.Context()), "orders")
	require.OK(t, err)

	return &queue{broker, messages}
}

// publish does not wait for acks, so a backlog is stored in a few transactions.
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
