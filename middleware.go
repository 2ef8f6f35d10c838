package inbox

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/call"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ordering"
	"github.com/watermill-inbox/inbox/internal/process"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/worker"
)

// Middleware makes a handler's database writes happen once per event. It begins a transaction, claims the event's id,
// calls the handler and commits, all before the router acks the message. The handler gets the transaction from
// [TxFromContext].
//
//	BEGIN
//	INSERT INTO inbox (key, …) VALUES (…) ON CONFLICT (key) DO NOTHING -- the claim: no row, no handler
//	…                                                                  -- what the handler writes
//	INSERT INTO inbox_outputs …                                        -- if it has returned messages
//	COMMIT
//
// An event that was already processed is acked without calling the handler. The messages that the handler returned for
// it are returned again, with the same UUIDs, because the router may have failed to publish them. An event that a
// subscriber has stored is also acked, because the subscriber will dispatch it.
//
// If the handler fails or panics, if the claim or the commit fails, or if the process dies, the claim is rolled back
// with the handler's writes, and the next delivery calls the handler again. The handler's error is returned unchanged,
// except for [ErrSkip], which acks the message. Other errors are [ErrNoEventID], [ErrNoConsumer], [ErrAlreadyAcked],
// [ErrInFlight], [ErrLeaseLost], [ErrTooOld], [ErrNotMigrated] and the database's. During a database outage, the
// middleware holds the message until the database recovers or the message's context ends.
//
// [Inbox.AddHandler] applies this middleware together with retries and dead letters. When you add it yourself, add Retry,
// PoisonQueue, IgnoreErrors, metrics and Throttle before it, so that they run outside the transaction, and Timeout,
// CircuitBreaker and CorrelationID after it. If one of the first three runs inside, the inbox logs a warning, and rolls back
// the failed attempts that it can detect. The middleware may be added to both the router and a handler, and is safe for
// concurrent use.
func (ib *Inbox) Middleware(h message.HandlerFunc) message.HandlerFunc {
	return ib.guarded(h, ib.transactional)
}

// transactional returns a handler that calls h in the transaction that claims the event.
func (ib *Inbox) transactional(h message.HandlerFunc) message.HandlerFunc {
	batches := ib.processor.NewBatches(ib.batching)

	return ib.limitAttempts(func(msg *message.Message) ([]*message.Message, error) {
		nesting := ib.findNesting(msg)
		if nesting.alreadyHandles(msg) {
			return h(msg)
		}

		w, d, err := ib.identifyWork(msg, nesting)
		if err != nil {
			return nil, err
		}

		if !awaitTurn(w, d, batches) {
			return nil, nil
		}

		ib.bindHandler(w, d, h)

		result := ib.processAndReport(w, d, batches)
		if result.State == process.Failed {
			return nil, result.Err
		}

		return result.Outputs, nil
	})
}

// identifyWork finds out which event a message is. It also returns the delivery if the message is from a subscriber of
// this inbox; the event then keeps the identity that it got there.
func (ib *Inbox) identifyWork(msg *message.Message, nesting nesting) (w *process.Work, d *worker.Delivery, err error) {
	if isClosed(msg.Acked()) || isClosed(msg.Nacked()) {
		return nil, nil, fmt.Errorf("inbox: %w: message %q", ErrAlreadyAcked, identity.Printable(msg.UUID))
	}

	ctx := msg.Context()
	inherited := worker.InheritedDelivery(ctx)
	w = &process.Work{Message: msg, Context: ctx, Parent: nesting.parent, Ticket: ordering.Unordered, MayHaveOutputs: mayHaveOutputs(msg)}

	if inherited != nil && inherited.HasMessage(msg, ib.db) {
		w.Event = inherited.Event()
	} else if w.Event, err = ib.identifyEvent(msg); err != nil {
		return nil, nil, err
	}

	if own := worker.FromContext(ctx); own != nil {
		own.NoteTransactional()
		w.Watchdog = own.Watchdog()
	}

	switch {
	case inherited == nil || !inherited.HasEvent(w.Key):
	case inherited.DB().Same(ib.db): // also if an outer middleware has replaced the message
		d, w.Lease, w.HasSubscriber = inherited, inherited.Lease(), true
	default:
		w.OtherInboxLease = inherited.Lease()
	}

	return w, d, nesting.refuseCopy(w.Event)
}

// identifyEvent returns the event of a message that no subscriber of this inbox has identified.
func (ib *Inbox) identifyEvent(msg *message.Message) (store.Event, error) {
	ev, err := ib.identify(msg, ib.consumer(msg))
	if err != nil {
		if d := worker.FromContext(msg.Context()); d != nil {
			d.NoteError(err)
		}

		return store.Event{}, err
	}

	ib.registry.Note(msg.Context(), identity.Event(ev))

	event := ev.withKey()
	event.Fingerprint = store.FingerprintOf(msg.Payload)

	if event.Former, err = ib.findFormer(msg, event.Event); err == nil {
		err = ib.setShardKey(&event, msg)
	}

	return event, err
}

// bindHandler sets the function that runs between the claim and the commit.
func (ib *Inbox) bindHandler(w *process.Work, d *worker.Delivery, h message.HandlerFunc) {
	if d != nil {
		d.Begin(true) // the claim may fail before the handler runs
	}

	w.Run = func(ctx context.Context, tx *process.Tx) ([]*message.Message, error) {
		if d != nil {
			d.Begin(true)
		}

		if w.Lease == nil && w.OtherInboxLease == nil { // a stored event is on record, and so never too old
			if err := ib.tooOld(w.Event.Event); err != nil {
				return nil, err
			}
		}

		outputs, err := ib.callHandler(ctx, tx, h)
		if err != nil {
			return nil, err
		}

		ib.warnOfEarlyAck(w.Message, Event(w.Event.Event))

		return ib.keepOutputs(ctx, tx, outputs)
	}
}

// callHandler calls the handler, with the transaction in the message's context.
func (ib *Inbox) callHandler(ctx context.Context, tx *process.Tx, h message.HandlerFunc) (outputs []*message.Message, err error) {
	takeBack := lend(ctx, tx)
	defer takeBack()

	start := tx.Now()

	err = call.Observe(func() (err error) {
		outputs, err = h(tx.Work.Message)

		return err
	}, func(_ call.Ending, err error) { tx.StepEnded(process.StepHandler, start, err) })

	return detachAll(outputs, tx), err
}
