package operator

import (
	"context"
	"slices"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// RequeueAll makes dead letters due again, with their full number of attempts. It also makes messages due that wait for
// their next attempt, and returns the total number. A requeued message goes before the waiting messages of its ordering
// key, but not before a leased message. RequeueAll skips the letters of refused events. It also skips
// collision letters, and returns their keys.
func (o *Operator) RequeueAll(ctx context.Context, keys []identity.Key) (n int64, skipped store.Keys, err error) {
	skipped = make(store.Keys)

	n, err = o.requeueIf(ctx, keys, func(e Entry) bool {
		if e.IsCollision() {
			skipped[e.Key] = true
		}

		return !e.IsCollision() && !e.IsRefusal
	})

	return n, skipped, err
}

// RequeueCollisions is like [Operator.RequeueAll], but requeues only collision letters.
func (o *Operator) RequeueCollisions(ctx context.Context, keys []identity.Key) (int64, error) {
	return o.requeueIf(ctx, keys, Entry.IsCollision)
}

func (o *Operator) requeueIf(ctx context.Context, keys []identity.Key, applies func(e Entry) bool) (int64, error) {
	return o.changeMessages(ctx, keys, requeueing, func(c *queue.Change) (int, error) {
		entries, err := o.plainEntriesOf(ctx, c.Tx, keys, withoutMessages)
		if err != nil {
			return 0, err
		}

		selected, _ := selectEntries(entries, applies)
		if len(selected) == 0 {
			return 0, nil
		}

		return c.Requeue(ctx, selected, wire.NewRecord(wire.Requeued))
	})
}

// CancelAll gives up the events whose stored messages wait for an attempt, and returns their number. It skips leased
// messages, dead letters and processed events.
func (o *Operator) CancelAll(ctx context.Context, keys []identity.Key, d Decision) (int64, error) {
	return o.changeMessages(ctx, keys, abandoning, func(c *queue.Change) (int, error) {
		entries, locked, err := o.lockEntries(ctx, c, keys, withoutMessages)
		if err != nil {
			return 0, err
		}

		waiting := slices.DeleteFunc(entries, func(e Entry) bool {
			waits := locked[e.Key] && e.DeadAt.IsZero() && e.ProcessedAt.IsZero()

			return !waits
		})
		if err := c.Abandon(ctx, KeysOfEntries(waiting)); err != nil {
			return 0, err
		}

		return len(waiting), o.recordResolutions(ctx, c.Tx, waiting, wire.Cancelled, d)
	})
}

// DiscardAll deletes dead letters, whose events then count as processed, and unpublished outputs. It returns the number
// of events.
func (o *Operator) DiscardAll(ctx context.Context, keys []identity.Key, d Decision) (int64, error) {
	return o.changeMessages(ctx, keys, abandoning, func(c *queue.Change) (int, error) {
		withOutputs, err := o.discardUnpublished(ctx, c, keys, d)
		if err != nil {
			return 0, err
		}

		dead, err := o.DiscardOlder(ctx, c.Tx, keys, store.Never, wire.Discarded, d)

		return dead + withOutputs, err
	})
}

// DiscardOlder discards those of the keys' dead letters that became dead before a time, records a resolution of the
// given kind for each, and returns their number.
func (o *Operator) DiscardOlder(
	ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time, kind wire.ResolutionKind, d Decision,
) (int, error) {
	entries, err := o.plainEntriesOf(ctx, tx, keys, withoutMessages)
	if err != nil {
		return 0, err
	}

	gone, err := o.Discard(ctx, tx, keys, before)
	if err != nil {
		return 0, err
	}

	entries = slices.DeleteFunc(entries, func(e Entry) bool { return !gone[e.Key] })
	if err := o.dropOutputs(ctx, tx, entries); err != nil {
		return 0, err
	}

	return len(gone), o.recordResolutions(ctx, tx, entries, kind, d)
}

// dropOutputs empties the outputs of discarded events that were processed, so that a redelivery does not publish them
// again.
func (o *Operator) dropOutputs(ctx context.Context, tx *store.Tx, discarded []Entry) error {
	for _, e := range discarded {
		if e.ProcessedAt.IsZero() {
			continue
		}

		empty := store.Outputs{Encoded: wire.AppendOutputs(nil, wire.Outputs{})}
		if _, err := o.db.Ledger.StoreOutputs(ctx, tx, e.Key, empty); err != nil {
			return err
		}
	}

	return nil
}
