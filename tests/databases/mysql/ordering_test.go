package mysql_test

import (
	"context"
	"database/sql"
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

// The test counts pages, because InnoDB's row counters leave out the deleted index entries that a scan skips.
func TestPageReadsPerOrderedMessageStayLevel(t *testing.T) {
	t.Parallel()

	const sample, backlog = 300, 3000

	db, _ := openOnPrivateServer(t)
	q := subscribe(t, db.New(t), byLastDigit)

	measure := func() int {
		const show = "SHOW GLOBAL STATUS LIKE 'Innodb_buffer_pool_read_requests'"

		before := sumStatus(t, db, show)
		q.ack(t, sample)

		return (sumStatus(t, db, show) - before) / sample
	}

	q.publish(numbered("short-%d", sample)...)
	awaitStored(t, db, sample)
	short := measure()

	q.publish(numbered("long-%d", backlog+sample)...)
	awaitStored(t, db, backlog+sample)
	long := measure()

	backup, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.OK(t, err)
	_, err = backup.ExecContext(t.Context(), "SELECT count(*) FROM effects") // takes the snapshot, as mysqldump --single-transaction does
	require.OK(t, err)

	early := measure()
	q.ack(t, backlog-2*sample)
	late := measure()

	require.OK(t, backup.Rollback())
	t.Logf("pages per message: %d with a short backlog, %d with a long one; %d beside a new snapshot, %d beside an old one", short, long, early, late)
	require.Equal(t, "ten times the backlog costs at most twice the reads", long <= 2*short, true)
	require.Equal(t, "an old snapshot costs at most twice the reads", late <= 2*early, true)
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
