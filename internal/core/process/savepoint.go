package process

import (
	"database/sql"
	"errors"
	"fmt"
	"maps"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
)

// Two features undo a part of a handler's work, while its transaction continues: inbox.InTx inside a handler uses
// InSavepoint, and package chain uses Checkpoint for a Retry middleware that runs inside the transaction.

// InSavepoint runs fn in a savepoint. If fn returns an error or panics, its writes are undone, and its messages
// and AfterCommit functions are dropped.
func (m *Member) InSavepoint(fn func(*sql.Tx) error) (err error) {
	savepoint, err := m.Scope().BeginInTx()
	if err != nil {
		return fmt.Errorf("inbox: InTx: %w", err)
	}

	registered := len(m.afterCommitFuncs())
	succeeded := false
	endMessages := m.scopeMessages()

	defer func() {
		endMessages(succeeded)
		if succeeded {
			return
		}

		m.mu.Lock()
		m.afterCommit = m.afterCommit[:min(registered, len(m.afterCommit))]
		m.mu.Unlock()

		undoErr := savepoint.Rollback()
		if undoErr != nil && !errors.Is(undoErr, sql.ErrTxDone) {
			err = errors.Join(err, undoErr)
		}
	}()

	err = fn(m.SQL())
	if err == nil {
		err = savepoint.Commit()
	}

	m.transaction.Session.NoteError(err)

	succeeded = err == nil

	return err
}

// Checkpoint sets a savepoint and returns a function that rolls back to it, which also drops the messages, AfterCommit
// functions and Once names added since. level is the nesting depth of the caller's Retry. The savepoint lasts until the
// transaction ends or its level is used again.
func (m *Member) Checkpoint(level int) (restore func() error, err error) {
	rollBack, err := m.transaction.Session.Checkpoint(level)
	if err != nil {
		return nil, err
	}

	mark := m.Mark()

	return func() error {
		if err := rollBack(); err != nil {
			return err
		}

		m.ReturnTo(mark)

		return nil
	}, nil
}

// Mark is the state of a handler's work outside the database.
type Mark struct {
	registered, published int
	onceNames             attempt.Names
}

// Mark returns the current state, for [Member.ReturnTo].
func (m *Member) Mark() Mark {
	m.mu.Lock()
	defer m.mu.Unlock()

	return Mark{registered: len(m.afterCommit), published: len(m.kept.publications), onceNames: maps.Clone(m.onceNames)}
}

// ReturnTo drops the messages, AfterCommit functions and Once names that were added since the mark.
func (m *Member) ReturnTo(mark Mark) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.afterCommit = m.afterCommit[:min(mark.registered, len(m.afterCommit))]
	m.onceNames = mark.onceNames
	m.truncateKept(mark.published)
}
