package process

import (
	"context"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A handler can commit the transaction by itself, for example through a stored procedure or DDL on MySQL. That commits
// the claim with a part of the handler's work. If the handler then fails, the next delivery would pass for a duplicate,
// and repeating the handler would repeat the committed part. Only a person can decide, so the event becomes a dead
// letter.

// rejectPartialCommit is called after a failed transaction. It reports whether a handler has committed a part of its
// work, and its event will therefore become a dead letter.
func (t *Transaction) rejectPartialCommit(cause error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), CleanupTimeout)
	defer cancel()

	db := t.p.DB
	c := t.unfinished.Call
	committed := false
	// Only a subscriber of the inbox can store a dead letter. The committed claim must be undone first, which needs the
	// stamp that identifies this transaction's claims.
	canKeepAsDeadLetter := c.IsDispatched() && t.Store.Stamp != ""

	err := db.Within(ctx, store.Limits{ShardKey: c.Event.ShardKey}, func(tx *store.Tx) (err error) {
		committed, err = db.Engine.(store.CommitDetector).IsClaimedBy(ctx, tx, t.Store.Stamp, c.Event.Key)
		if !committed || !canKeepAsDeadLetter {
			return err
		}

		return db.Ledger.Unclaim(ctx, tx, t.Store.Stamp, []identity.Key{c.Event.Key})
	})

	switch {
	case !committed:
		return false
	case !canKeepAsDeadLetter || err != nil:
		advice.LostAfterCommit.Log(db.Settings.Logger, errors.Join(cause, err), c.Event.LogFields())

		return false
	}

	err = fmt.Errorf("inbox: the handler committed a part of its work (by COMMIT, DDL or a stored procedure), "+
		"which a requeue would repeat, and then failed: %w", cause)
	t.unfinished.Outcome = attempt.Failed
	t.unfinished.err = err
	c.NotePartialCommit(err)

	return true
}
