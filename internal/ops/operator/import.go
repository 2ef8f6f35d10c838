package operator

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Import records events as processed in one transaction, unless they are on record, and returns how many were new. If a
// handler has claimed one of the events, Import rolls back and tries again, so that its own locks do not hold up other
// handlers.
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
