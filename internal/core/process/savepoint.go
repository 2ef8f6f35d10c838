package process

import (
	"database/sql"
	"errors"
	"fmt"
	"maps"
)

// InSavepoint runs fn in a savepoint. If fn returns an error or panics, its writes are undone, and its messages
// and AfterCommit functions are dropped.
func (tx *Tx) InSavepoint(fn func(*sql.Tx) error) (err error) {
	savepoint, err := tx.Scope().BeginInTx()
	if err != nil {
		return fmt.Errorf("inbox: InTx: %w", err)
	}

	registered, kept := len(tx.afterCommitFuncs()), false
	endMessages := tx.scopeMessages()

	defer func() {
		if endMessages(kept); kept {
			return
		}

		tx.mu.Lock()
		tx.afterCommit = tx.afterCommit[:min(registered, len(tx.afterCommit))]
		tx.mu.Unlock()

		if undoErr := savepoint.Rollback(); undoErr != nil && !errors.Is(undoErr, sql.ErrTxDone) {
			err = errors.Join(err, undoErr)
		}
	}()

	if err = fn(tx.SQL()); err == nil {
		err = savepoint.Commit()
	}

	tx.transaction.Session.NoteError(err)

	kept = err == nil

	return err
}

// Checkpoint sets a savepoint and returns a function that rolls back to it, which also drops the messages, AfterCommit
// functions and Once names added since. The savepoint lasts until the transaction ends or its level is used again.
func (tx *Tx) Checkpoint(level int) (restore func() error, err error) {
	rollBack, err := tx.transaction.Session.Checkpoint(level)
	if err != nil {
		return nil, err
	}

	tx.mu.Lock()
	defer tx.mu.Unlock()

	registered, published, onceNames := len(tx.afterCommit), len(tx.kept.publications), maps.Clone(tx.onceNames)

	return func() error {
		if err := rollBack(); err != nil {
			return err
		}

		tx.mu.Lock()
		defer tx.mu.Unlock()

		tx.afterCommit, tx.onceNames = tx.afterCommit[:min(registered, len(tx.afterCommit))], onceNames
		tx.kept.truncate(published)

		return nil
	}, nil
}
