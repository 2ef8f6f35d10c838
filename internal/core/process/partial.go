package process

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A handler can commit the transaction by itself, for example through a stored procedure or DDL on MySQL. That commits
// the claim with a part of the handler's work. If the handler then fails, the next delivery would pass for a duplicate,
// so the claim is undone. The event then comes again and repeats the committed part, as it would without the inbox.
// A subscriber of the inbox makes it a dead letter instead, so that a person can decide.

// noteIgnoredFailure is called after a failed transaction that may have committed. A handler that has returned nil
// although its session had failed is as unfinished as a handler that has returned the error.
func (t *Transaction) noteIgnoredFailure() {
	m := t.first
	if t.Store.Batch || !m.HasSucceeded() || m.Check() == nil {
		return
	}

	m.succeeded.Store(false)
	t.unfinished = m
}

// finishSuspended is called after the end of the transaction. A handler may have finished with a statement that has
// committed all its work, but only a suspended claim; see [store.Guard]. The event must then not run again.
func (t *Transaction) finishSuspended(cause error) {
	guard, m := t.Store.Guard, t.first
	if guard == nil || t.committed || t.Store.Batch || !guard.HasSuspended() {
		return
	}

	hasLostWrites := t.Session.HasWrittenSinceSuspension() && !errors.Is(cause, sql.ErrTxDone)
	if isFinished := m.Outcome == attempt.Ignored || m.HasSucceeded() && !hasLostWrites; !isFinished {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), CleanupTimeout)
	defer cancel()

	err := t.p.DB.Write(ctx, func(tx *store.Tx) error { return guard.Resume(ctx, tx, m.Call.Event.Key) })
	if err != nil {
		advice.UnrecordedCommit.Log(t.p.DB.Settings.Logger, err, m.Call.Event.LogFields())
	}
}

// rejectPartialCommit is called after a failed transaction. If a handler has committed a part of its work, it undoes
// the claim. It reports whether the event will become a dead letter.
func (t *Transaction) rejectPartialCommit(cause error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), CleanupTimeout)
	defer cancel()

	db := t.p.DB
	c := t.unfinished.Call
	committed := false
	canUnclaim := t.Store.Stamp != "" // only the stamp identifies this transaction's claims

	err := db.Within(ctx, store.Limits{ShardKey: c.Event.ShardKey}, func(tx *store.Tx) (err error) {
		committed, err = db.Engine.(store.CommitDetector).IsClaimedBy(ctx, tx, t.Store.Stamp, c.Event.Key)
		if !committed || !canUnclaim {
			return err
		}

		return db.Ledger.Unclaim(ctx, tx, t.Store.Stamp, []identity.Key{c.Event.Key})
	})

	switch {
	case !committed:
		return false
	case !canUnclaim || err != nil:
		advice.LostAfterCommit.Log(db.Settings.Logger, errors.Join(cause, err), c.Event.LogFields())

		return false
	case !c.IsDispatched():
		return false
	}

	err = fmt.Errorf("inbox: the handler committed a part of its work (by COMMIT, DDL or a stored procedure), "+
		"which a requeue would repeat, and then failed: %w", cause)
	t.unfinished.Outcome = attempt.Failed
	t.unfinished.err = err
	c.NotePartialCommit(err)

	return true
}
