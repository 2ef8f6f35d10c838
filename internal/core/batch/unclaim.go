package batch

import (
	"context"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// unclaim is called after the batch has failed. Normally the rollback has removed all claims. But a handler that has
// committed the transaction by itself has also committed the claims of the members whose user code has not run, and
// these events would count as duplicates from now on. unclaim makes them unprocessed again.
//
// The events are lost if the process dies first, or on PostgreSQL if the handler has begun another transaction.
func (r *batch) unclaim() error {
	var keys []identity.Key

	r.writesMu.Lock()

	for _, m := range r.Members {
		if m.Outcome == attempt.Claimed && !r.wrote[m] {
			keys = append(keys, m.Call.Event.Key)
		}
	}

	r.writesMu.Unlock()

	// The stamp identifies the rows that this transaction has claimed. Without a stamp, Unclaim cannot find them.
	if r.Store.Stamp == "" || len(keys) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), process.CleanupTimeout)
	defer cancel()

	db := r.batches.p.DB
	err := db.Write(ctx, func(tx *store.Tx) error { return db.Ledger.Unclaim(ctx, tx, r.Store.Stamp, keys) })
	if err != nil {
		return fmt.Errorf("undoing claims: %w", err)
	}

	return nil
}

// setWrote records whether the user's code may have written something for a member.
func (r *batch) setWrote(m *process.Member, wrote bool) {
	r.writesMu.Lock()
	defer r.writesMu.Unlock()

	r.wrote[m] = wrote
}
