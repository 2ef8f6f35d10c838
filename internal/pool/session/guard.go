package session

import (
	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Expose prepares the transaction for statements that bypass the session. If that fails, the transaction is rolled back and the
// session fails.
func (s *Session) Expose() error {
	s.markExposed()

	if s.tx.Guard == nil || s.tx.Guard.IsEngaged() {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.bufferResult()

	return s.failAndRollBack(s.tx.Guard.Engage(s.ctx))
}

// admit precedes each statement, see [store.Guard].
func (s *Session) admit(command sqltext.Command) error {
	if s.tx.Guard == nil {
		return nil
	}

	// In a batch, the guard sets a savepoint of its own, which the release of an earlier savepoint would also release.
	keepsTx := command == sqltext.DataCommand || command == sqltext.SavepointCommand && !s.tx.Batch

	return s.failAndRollBack(s.tx.Guard.Admit(s.ctx, !keepsTx))
}

// noteFailedStatement engages the guard, because the server may have rolled back.
func (s *Session) noteFailedStatement() {
	if s.tx.Guard != nil {
		_ = s.failAndRollBack(s.tx.Guard.Engage(s.ctx)) // the next statement and Check return the error
	}
}

// failAndRollBack rolls back after an error that leaves the server's transaction in doubt, so that the handler cannot write outside it.
func (s *Session) failAndRollBack(err error) error {
	if err != nil {
		s.fail(err)
		_ = s.tx.SQL.Rollback()
	}

	return err
}

// execOwn runs a statement of the session itself, such as SAVEPOINT.
func (s *Session) execOwn(statement string) error {
	if s.tx.Guard != nil { // saves the parse
		if err := s.admit(sqltext.Parse(statement).Command); err != nil {
			return err
		}
	}

	s.tx.NoteStatement()

	_, err := s.tx.SQL.ExecContext(s.ctx, statement)
	if err != nil {
		s.noteFailedStatement()
	}

	return err
}

// noteMayCommit precedes a statement that may commit the transaction.
func (s *Session) noteMayCommit() {
	if detector, ok := s.dialect.(store.CommitDetector); ok && !s.mayHaveCommitted.Load() {
		s.mayHaveCommitted.Store(detector.EnsureStamp(s.ctx, s.tx) == nil) // after an error the transaction cannot commit
	}
}

// MayHaveCommitted reports whether a handler may have committed the transaction. It must precede the rollback.
func (s *Session) MayHaveCommitted() bool {
	detector, ok := s.dialect.(store.CommitDetector)

	return ok && (s.mayHaveCommitted.Load() || s.exposed.Load() && detector.MayHaveEnded(s.tx))
}
