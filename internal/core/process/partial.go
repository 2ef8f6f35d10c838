package process

import (
	"context"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A handler can commit the transaction by itself, for example through a stored procedure or DDL on MySQL. That commits the claim
// with a part of the handler's work. If the handler then fails, the next delivery would pass for a duplicate, and repeating
// the handler would repeat the committed part. Only a person can decide, so the event becomes a dead letter.

// endAndCheckClaim is end, followed by the search for a claim that a failed handler has committed.
func (t *transaction) endAndCheckClaim(ctx context.Context, cause error) error {
	w := t.unfinished
	suspect := w != nil && cause != nil && !errors.Is(cause, ErrSkip) && t.session.MayHaveCommitted()

	err := t.end(ctx, cause)
	if !suspect || !t.keepPartlyCommitted(w, cause) || t.tx.Batch {
		return err
	}

	return nil // the event's result is final, so nothing may repeat it
}

// keepPartlyCommitted reports whether the event was partly committed, and will be a dead letter.
func (t *transaction) keepPartlyCommitted(w *Work, cause error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), unclaimTimeout)
	defer cancel()

	db, committed := t.p.DB, false
	canKeep := w.Claim.Kind != attempt.Plain && t.tx.Stamp != ""

	err := db.Within(ctx, store.Limits{ShardKey: w.ShardKey}, func(tx *store.Tx) (err error) {
		if committed, err = db.Engine.(store.CommitDetector).IsClaimedBy(ctx, tx, t.tx.Stamp, w.Key); !committed || !canKeep {
			return err
		}

		return db.Ledger.Unclaim(ctx, tx, t.tx.Stamp, []identity.Key{w.Key})
	})

	switch {
	case !committed:
		return false
	case !canKeep || err != nil:
		db.Settings.Logger.Error("Inbox has lost the rest of an event, because its handler committed the transaction and then failed; "+
			"complete the event by hand, and remove COMMIT, DDL or the procedure's own transaction from the handler", errors.Join(cause, err), w.LogFields())

		return false
	}

	w.result = Result{State: Failed, Err: fmt.Errorf("inbox: the handler committed a part of its work (by COMMIT, DDL or a stored procedure), "+
		"which a requeue would repeat, and then failed: %w", cause)}
	w.Attempt.NotePartialCommit(w.result.Err)

	return true
}
