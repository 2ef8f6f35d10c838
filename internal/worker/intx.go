package worker

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/ordering"
	"github.com/watermill-inbox/inbox/internal/process"
)

// InTx runs fn in a transaction that also completes the message.
func (d *Delivery) InTx(ctx context.Context, fn func(t *process.Tx) error) error {
	d.unskip()
	defer d.SetTransaction(nil) // without a lease, nobody else does

	w := &process.Work{
		Event: d.event, Message: d.msg, Context: ctx, Parent: process.InheritedTx(ctx), Lease: d.Lease(), Ticket: ordering.Unordered, InTx: true, HasSubscriber: true,
		Run: func(_ context.Context, t *process.Tx) ([]*message.Message, error) {
			d.SetTransaction(t) // also without a lease, so that nested calls find the transaction

			return nil, fn(t)
		},
	}

	return d.sub.host.Process(w, d, d.sub.batches).Err
}

// unskip is called before InTx runs, perhaps again after ErrSkip.
func (d *Delivery) unskip() {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.stage == skipped {
		d.stage = handling
	}
}
