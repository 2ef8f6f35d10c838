package batch

import (
	"context"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// A handler of inbox.Batch only offers its message to Collect. After the last handler, callCollected calls the user's
// function once with all messages that Collect has taken. If Collect does not take a message, the handler calls the
// function at once, with that message alone.

// collection has the messages of a batch for which one function of inbox.Batch is called before the commit.
type collection struct {
	fn       *process.BatchFunc
	members  []*process.Member
	messages []*message.Message // copies of the messages as the handlers had them
}

// Collect implements [process.Collector] for an event that runs alone. It takes no message, but records that the
// handler uses inbox.Batch. From now on, the handler gets only one message of each ordering key at a time.
func (b *Batches) Collect(*process.Member, *process.BatchFunc, *message.Message) bool {
	b.collects.Store(true)

	return false
}

// Collect implements [process.Collector]. It takes no message inside a savepoint, whose rollback must undo the
// function's writes, or if the batch has several messages of one ordering key, which would get out of order.
func (r *batch) Collect(m *process.Member, fn *process.BatchFunc, msg *message.Message) bool {
	r.batches.collects.Store(true)

	if r.ordered || r.Session.IsInSavepoint() {
		return false
	}

	r.setWrote(m, false) // the function has yet to run for this member, see unclaim

	copied := msg.Copy()
	copied.SetContext(context.WithoutCancel(msg.Context()))

	i := slices.IndexFunc(r.collections, func(c *collection) bool { return c.fn == fn })
	if i < 0 {
		i = len(r.collections)
		r.collections = append(r.collections, &collection{fn: fn})
	}

	c := r.collections[i]
	c.members = append(c.members, m)
	c.messages = append(c.messages, copied)

	return true
}

// callCollected calls the functions for which messages were collected.
func (r *batch) callCollected(ctx context.Context) error {
	for _, c := range r.collections {
		if err := r.withinLockTimeout(func() error { return r.callBatchFunc(ctx, c) }); err != nil {
			return err
		}
	}

	return nil
}

// callBatchFunc grants the transaction to all collected messages again while the function runs.
func (r *batch) callBatchFunc(ctx context.Context, c *collection) error {
	start := r.batches.p.Timed.Now()

	for _, m := range c.members {
		r.setWrote(m, true)
		m.Grant()

		defer m.Revoke()
	}

	const mayOmitSavepoints = false

	r.Session.BeginCall(c.members[0], mayOmitSavepoints)
	c.members[0].Resume()

	run := func() error {
		fnCtx := process.Values{Context: ctx, Of: c.messages[0].Context()}
		err := (*c.fn)(fnCtx, c.members[0].SQL(), c.messages)

		return identity.Usable(err)
	}

	ended := func(_ call.Ending, err error) { r.NoteHandlerStep(start, err) }

	return call.Observe(func() error { return call.Recover(run) }, ended)
}
