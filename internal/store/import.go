package store

import (
	"context"
	"slices"
)

// Import records events as processed in one transaction, unless they are on record, and returns how many were new. While a
// handler has claimed one of them, it rolls back and tries again, so that it does not hold up the handlers of the others.
func (o *Operator) Import(ctx context.Context, events []Event) (int64, error) {
	for {
		var fresh Keys

		err := o.db.Write(ctx, func(tx *Tx) (err error) {
			fresh, err = tx.markProcessed(ctx, events)

			return err
		})
		if err == nil {
			return int64(len(fresh)), nil
		}

		if o.db.Engine.ClassifyError(err) != Locked {
			return 0, err
		}
	}
}

// markProcessed claims events, which may repeat and be in any order, in one of the inbox's own transactions.
func (tx *Tx) markProcessed(ctx context.Context, events []Event) (Keys, error) {
	if len(events) == 0 {
		return Keys{}, nil
	}

	events = slices.SortedFunc(slices.Values(events), compareKeys)
	events = slices.CompactFunc(events, func(a, b Event) bool { return a.Key == b.Key })
	tx.Batch = true

	return tx.db.Ledger.Claim(ctx, tx, events)
}

func compareKeys(a, b Event) int { return a.Key.Compare(b.Key) }
