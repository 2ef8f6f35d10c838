package operator

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Import records events as processed in one transaction, unless they are on record, and returns how many were new. While a
// handler has claimed one of them, it rolls back and tries again, so that it does not hold up the handlers of the others.
func (o *Operator) Import(ctx context.Context, events []store.Event) (int64, error) {
	for {
		var fresh store.Keys

		err := o.db.Write(ctx, func(tx *store.Tx) (err error) {
			fresh, err = tx.MarkProcessed(ctx, events)

			return err
		})
		if err == nil {
			return int64(len(fresh)), nil
		}

		if o.db.Engine.ClassifyError(err) != store.Locked {
			return 0, err
		}
	}
}
