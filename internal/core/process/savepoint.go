package process

import (
	"database/sql"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/pool/session"
)

// Scope returns the handler's serialised access to the transaction.
func (t *Tx) Scope() *session.Scope { return t.transaction.session.Scope(t) }

// Check returns why the transaction must not be committed, or nil.
func (t *Tx) Check() error { return t.transaction.session.Check() }

// InSavepoint runs fn in a savepoint. If fn returns an error or panics, its writes are undone, and its messages
// and AfterCommit functions are dropped.
func (t *Tx) InSavepoint(fn func(tx *sql.Tx) error) (err error) {
	savepoint, err := t.Scope().BeginInTx()
	if err != nil {
		return fmt.Errorf("inbox: InTx: %w", err)
	}

	registered, kept := len(t.AfterCommitFuncs()), false
	endMessages := t.scopeMessages()

	defer func() {
		if endMessages(kept); kept {
			return
		}

		t.mu.Lock()
		t.afterCommit = t.afterCommit[:min(registered, len(t.afterCommit))]
		t.mu.Unlock()

		if undoErr := savepoint.Rollback(); undoErr != nil && !errors.Is(undoErr, sql.ErrTxDone) {
			err = errors.Join(err, undoErr)
		}
	}()

	if err = fn(t.SQL()); err == nil {
		err = savepoint.Commit()
	}

	t.transaction.session.NoteError(err)

	kept = err == nil

	return err
}

// GuardsStatements implements [session.Handler].
func (t *Tx) GuardsStatements() bool { return t.Work.guarded || t.Work.consumer.guarded.Load() }

// NoteEarlyUnlock implements [session.Handler].
func (t *Tx) NoteEarlyUnlock() {
	t.transaction.p.Advice.WarnAt(advice.EarlyUnlock, t.Work.Event.Event, nil)
}
