package process

import (
	"bytes"
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// BatchFunc is a function for many messages of one transaction, see inbox.Batch.
type BatchFunc func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error

// collection has the messages of a batch for which one function is to be called before the commit.
type collection struct {
	fn       *BatchFunc
	txs      []*Tx
	messages []*message.Message // copies, as the handlers had them
}

// Collect has fn called once for all messages that are collected for it in this transaction, or at once if there can be no
// others. What fn changes in a message does not reach its next attempt. Inside a savepoint fn is called at once too, so that
// a rollback undoes its writes.
//
// Messages of one ordering key would get out of order. So fn is also called at once if there are several, and after the
// first Collect the handler gets only one of each key at a time.
func (t *Tx) Collect(ctx context.Context, fn *BatchFunc, msg *message.Message) error {
	if t.Work.batches != nil {
		t.Work.batches.collects.Store(true)
	}

	if t.Work.InTx { // under the middleware, the handler already has a copy of the payload
		msg = msg.CopyWithContext()
		msg.Payload = bytes.Clone(msg.Payload)
	}

	if !t.transaction.tx.Batch || t.transaction.ordered || t.transaction.session.IsInSavepoint() {
		return (*fn)(ctx, t.SQL(), []*message.Message{msg.CopyWithContext()})
	}

	t.transaction.setWrote(t.Work, false)
	t.steps.timed = nil // the handler's work comes later

	for _, c := range t.transaction.collections {
		if c.fn == fn {
			c.add(t, msg)

			return nil
		}
	}

	c := &collection{fn: fn}
	c.add(t, msg)
	t.transaction.collections = append(t.transaction.collections, c)

	return nil
}

func (c *collection) add(t *Tx, msg *message.Message) {
	copied := msg.Copy()
	copied.SetContext(context.WithoutCancel(msg.Context()))

	c.txs = append(c.txs, t)
	c.messages = append(c.messages, copied)
}

// callCollected calls the functions for which messages were collected.
func (t *transaction) callCollected(ctx context.Context) error {
	for _, c := range t.collections {
		if err := t.withinLockTimeout(func() error { return t.callBatchFunc(ctx, c) }); err != nil {
			return err
		}
	}

	return nil
}

// callBatchFunc lends the transaction to all messages again while the function runs.
func (t *transaction) callBatchFunc(ctx context.Context, c *collection) error {
	start := t.steps.Now()

	for _, tx := range c.txs {
		t.setWrote(tx.Work, true)
		tx.setOpen(true)

		defer tx.Revoke()
	}

	run := func() error {
		return identity.Usable((*c.fn)(Values{Context: ctx, Of: c.messages[0].Context()}, c.txs[0].SQL(), c.messages))
	}

	return call.Observe(func() error { return call.Recover(run) }, func(_ call.Ending, err error) { t.steps.StepEnded(StepHandler, start, err) })
}
