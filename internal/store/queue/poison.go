package queue

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// PoisonCopy is a dead letter's copy for the poison topic. It is saved as the outputs of a record of its own, so the
// relay publishes it like any other outputs. See [identity.PoisonCopyOf].
type PoisonCopy struct {
	Event   store.Event
	Outputs store.Outputs

	// Saved reports whether the latest transaction has written the copy. It is valid once that transaction has
	// committed.
	Saved bool
}

// savePoisonCopy saves a copy in the transaction that makes its dead letter. c may be nil.
func (q *Queue) savePoisonCopy(ctx context.Context, tx *store.Tx, dead identity.Key, c *PoisonCopy) (err error) {
	if c == nil {
		return nil
	}

	if _, err := tx.MarkProcessed(ctx, []store.Event{c.Event}); err != nil {
		return err
	}

	c.Saved, err = q.db.Ledger.StoreOutputs(ctx, tx, c.Event.Key, c.Outputs)
	if err != nil {
		return err
	}

	return tx.KeepLink(ctx, dead, store.Link{To: c.Event.Key, Relation: store.PoisonCopy})
}

// saveReleasedCopies saves the poison copies of the messages whose leases [Queue.Complete] has ended. It skips events
// that are processed, because their handlers have succeeded: either the answer to the commit was lost, or the broker
// has refused their outputs afterwards.
func (q *Queue) saveReleasedCopies(
	ctx context.Context, tx *store.Tx, completions []Completion, released store.Keys,
) error {
	for _, c := range completions {
		if c.PoisonCopy == nil || !released[c.Key] {
			continue
		}

		processed, err := q.db.Ledger.Processed(ctx, tx, []identity.Key{c.Key})
		if err != nil {
			return err
		}

		isProcessed := processed[c.Key].Matches
		if isProcessed {
			c.PoisonCopy.Saved = false

			continue
		}

		if err := q.savePoisonCopy(ctx, tx, c.Key, c.PoisonCopy); err != nil {
			return err
		}
	}

	return nil
}
