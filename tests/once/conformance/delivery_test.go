package conformance_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const billing = "billing"

// newInbox returns an inbox with a consumer's name, because tests call its middleware without a router.
func newInbox(t testing.TB, db *testdb.DB, opts ...inbox.Option) *inbox.Inbox {
	t.Helper()

	return db.New(t, append([]inbox.Option{fixture.Consumer(billing)}, opts...)...)
}

// delivery returns a new message for an event, as a broker does for each delivery.
func delivery(id string) *message.Message {
	return message.NewMessage(id, message.Payload("payload of "+id))
}

func deliveryWith(ctx context.Context, id string) *message.Message {
	return message.NewMessageWithContext(ctx, id, delivery(id).Payload)
}

func deliver(ib *inbox.Inbox, h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	return ib.Middleware(h)(msg)
}

// deliverOK is deliver for a delivery that must succeed.
func deliverOK(t testing.TB, ib *inbox.Inbox, h message.HandlerFunc, msg *message.Message) []*message.Message {
	t.Helper()

	outputs, err := deliver(ib, h, msg)
	require.OK(t, err)

	return outputs
}

type result struct {
	outputs []*message.Message
	err     error
}

// deliverAsync is deliver for messages that have to wait.
func deliverAsync(ib *inbox.Inbox, h message.HandlerFunc, msg *message.Message) <-chan result {
	return deliverTo(ib.Middleware(h), msg)
}

// deliverTo is deliverAsync for a handler that is already behind its middleware.
func deliverTo(h message.HandlerFunc, msg *message.Message) <-chan result {
	return running.Go(func() result {
		outputs, err := h(msg)

		return result{outputs, err}
	})
}

// effect writes a row for the event, with the inbox's transaction.
func effect(db *testdb.DB, ctx context.Context) error {
	ev, _ := inbox.EventFromContext(ctx)

	return effectNamed(db, ctx, ev.ID)
}

func effectNamed(db *testdb.DB, ctx context.Context, name string) error {
	return db.WriteEffectInTx(context.WithoutCancel(ctx), name)
}

func execInTx(ctx context.Context, statement string) error {
	tx, _ := inbox.TxFromContext(ctx)

	return errorOf(tx.ExecContext(ctx, statement))
}

// worker is a handler that counts its runs, writes its effect, and then returns what the test has set for that run.
type worker struct {
	db   *testdb.DB
	then func(run int, msg *message.Message) ([]*message.Message, error)
	runs atomic.Int32
}

func newWorker(db *testdb.DB) *worker { return &worker{db: db} }

// failing returns a worker that fails in its first run.
func failing(db *testdb.DB, err error) *worker {
	return &worker{db: db, then: func(run int, _ *message.Message) ([]*message.Message, error) {
		if run == 1 {
			return nil, err
		}

		return nil, nil
	}}
}

func (w *worker) handle(msg *message.Message) ([]*message.Message, error) {
	run := int(w.runs.Add(1))

	if err := effect(w.db, msg.Context()); err != nil {
		return nil, err
	}

	if w.then == nil {
		return nil, nil
	}

	return w.then(run, msg)
}

func (w *worker) requireRuns(t testing.TB, want int) {
	t.Helper()
	require.Equal(t, "runs of the handler", int(w.runs.Load()), want)
}

// requireRecorded fails unless the ledger has this many rows.
func requireRecorded(t testing.TB, db *testdb.DB, want int) {
	t.Helper()
	require.Equal(t, "recorded events", db.Count(t, "inbox"), want)
}

func requireStoredOutputs(t testing.TB, db *testdb.DB, want int) {
	t.Helper()
	require.Equal(t, "events with stored outputs", db.Count(t, "inbox_outputs"), want)
}

// requireIdle fails if a connection is still in use, for example by a transaction that was not ended.
func requireIdle(t testing.TB, db *testdb.DB) {
	t.Helper()
	require.Eventually(t, "no connection is in use", func() bool { return db.Stats().InUse == 0 })
}
