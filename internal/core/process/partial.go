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

// rejectPartialCommit follows a failed transaction. It reports whether a handler has committed a part of its work, and its
// event will therefore become a dead letter.
func (t *Transaction) rejectPartialCommit(cause error) bool {
	if t.unfinished == nil || errors.Is(cause, ErrSkip) || !t.Session.MayHaveCommitted() {
		return false
	}

	ctx, cancel := context.WithTimeout(context.Background(), CleanupTimeout)
	defer cancel()

	db, c, committed := t.p.DB, t.unfinished.Call, false
	canKeep := c.IsDispatched() && t.Store.Stamp != ""

	err := db.Within(ctx, store.Limits{ShardKey: c.Event.ShardKey}, func(tx *store.Tx) (err error) {
		if committed, err = db.Engine.(store.CommitDetector).IsClaimedBy(ctx, tx, t.Store.Stamp, c.Event.Key); !committed || !canKeep {
			return err
		}

		return db.Ledger.Unclaim(ctx, tx, t.Store.Stamp, []identity.Key{c.Event.Key})
	})

	switch {
	case !committed:
		return false
	case !canKeep || err != nil:
		db.Settings.Logger.Error("Inbox has lost the rest of an event, because its handler committed the transaction and then failed; "+
			"complete the event by hand, and remove COMMIT, DDL or the procedure's own transaction from the handler", errors.Join(cause, err), c.Event.LogFields())

		return false
	}

	err = fmt.Errorf("inbox: the handler committed a part of its work (by COMMIT, DDL or a stored procedure), "+
		"which a requeue would repeat, and then failed: %w", cause)
	t.unfinished.Outcome, t.unfinished.err = attempt.Failed, err
	c.NotePartialCommit(err)

	return true
}
