package worker

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/ordering"
	"github.com/watermill-inbox/inbox/internal/process"
)

// InTx runs fn in a transaction that also completes the message.
func (d *Delivery) InTx(ctx context.Context, fn func(t *process.Tx) error) error {
	before, ok := d.beginInTx()
	if !ok {
		d.warnOfSecondInTx()

		return fmt.Errorf("inbox: event %s: %w", d.event.Event, errSecondInTx)
	}
	defer d.endInTx()

	d.NoteTransactional()
	d.warnOfUnkeptOutputs(ctx)

	w := &process.Work{
		Event: d.event, Message: d.msg, Context: ctx, Parent: process.InheritedTx(ctx), Lease: d.Lease(), Ticket: ordering.Unordered, InTx: true,
		Watchdog: d.watchdog, HasSubscriber: true,
		Run: func(_ context.Context, t *process.Tx) ([]*message.Message, error) {
			d.SetTransaction(t)       // also without a lease, so that nested calls find the transaction
			d.setVerdict(nil, before) // drops the verdict of a run that was rolled back

			return nil, fn(t)
		},
	}

	return d.sub.host.Process(w, d, d.sub.batches).Err
}

var errSecondInTx = errors.New("a second InTx cannot write, because the first completes the event: use one InTx, or Inbox.Middleware")

// beginInTx returns the handler's verdict so far. It returns false if another InTx is running or has completed the event.
func (d *Delivery) beginInTx() (verdict, bool) {
	d.storing.Lock() // the lease must not change under the transaction
	defer d.storing.Unlock()

	d.mu.Lock()
	defer d.mu.Unlock()

	if d.inTx || d.completed {
		return verdict{}, false
	}

	d.inTx = true

	if d.stage == skipped {
		d.stage = handling
	}

	return d.verdict, true
}

func (d *Delivery) endInTx() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.inTx, d.tx = false, nil
}
