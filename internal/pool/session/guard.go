package session

import (
	"errors"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A handler's statement can end the transaction behind the inbox's back, for example with COMMIT or, on MySQL, with DDL
// or by failing. The session reacts in three ways:
//
//   - On a server that would then commit each later statement by itself, it engages the transaction's [store.Guard].
//   - In a batch, which other events share, it refuses a statement that may commit (checkCommit).
//   - If it admits a statement that may commit, it suspends the claim where that is possible, and lets the inbox find
//     out later whether work was committed (prepareForCommit).

// admitByGuard shows the next statement to the transaction's [store.Guard], if the engine has set any.
func (s *Session) admitByGuard(command sqltext.Command) error {
	if s.tx.Guard == nil {
		return nil
	}

	// A statement that may end the transaction engages the guard. In a batch, a savepoint command counts as such a
	// statement: the guard sets a savepoint of its own there, which the release of an earlier savepoint would also
	// release.
	keepsTx := command == sqltext.DataCommand || (command == sqltext.SavepointCommand && !s.tx.Batch)
	mayEndTx := !keepsTx

	if command == sqltext.SavepointCommand {
		s.sinceSuspension.usedSavepoint = true
	}

	return s.failAndRollBack(s.tx.Guard.Admit(s.ctx, mayEndTx))
}

// noteFailedStatement engages the guard, because the server may have rolled back.
func (s *Session) noteFailedStatement() {
	if s.tx.Guard != nil {
		_ = s.failAndRollBack(s.tx.Guard.Engage(s.ctx)) // the next statement and Check return the error
	}
}

// failIfClosed fails the session if a statement has found the connection gone, so that nothing counts which the handler
// does about that error.
func (s *Session) failIfClosed(err error) {
	if s.tx.IsClosed() {
		s.failForRetry(err)
	}
}

var errCommitInBatch = errors.New("inbox: a statement of the handler may commit the transaction, " +
	"which other events share")

// checkCommit is called before each statement, and fails a batch that the statement could commit. The handler then runs
// alone.
func (s *Session) checkCommit(effects sqltext.Effects) error {
	mayCommit := effects.Commits || s.mayCommitImplicitly(effects)
	if !mayCommit || !s.tx.Batch {
		return nil
	}

	return s.refuseForRetry(errCommitInBatch)
}

// mayCommitImplicitly is true only on a server that needs a [store.Guard].
func (s *Session) mayCommitImplicitly(effects sqltext.Effects) bool {
	return effects.IsUnusual && s.tx.Guard != nil
}

// prepareForCommit is called before each statement that has been admitted. If the statement may commit, it has the engine
// identify the transaction, so that a commit can be detected later (see [store.CommitDetector]).
func (s *Session) prepareForCommit(effects sqltext.Effects) error {
	isImplicit := s.mayCommitImplicitly(effects)
	if !effects.MayCommit && !isImplicit {
		return nil
	}

	if detector, ok := s.dialect.(store.CommitDetector); ok && !s.mayHaveCommitted.Load() {
		err := detector.EnsureStamp(s.ctx, s.tx)
		s.mayHaveCommitted.Store(err == nil) // after an error the transaction cannot commit
	}

	if !isImplicit {
		return nil
	}

	mayBeUndone := s.sinceSuspension.usedSavepoint
	s.sinceSuspension = suspension{}

	return s.failAndRollBack(s.tx.Guard.Suspend(s.ctx, s.tx.Event, mayBeUndone))
}

// suspension is what has happened since the last statement that may commit implicitly.
type suspension struct{ usedSavepoint, wrote bool }

// HasWrittenSinceSuspension reports whether a write has followed the last statement that may commit implicitly.
func (s *Session) HasWrittenSinceSuspension() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.sinceSuspension.wrote
}

// MayHaveCommitted reports whether a handler may have committed the transaction. It must precede the rollback.
func (s *Session) MayHaveCommitted() bool {
	detector, ok := s.dialect.(store.CommitDetector)

	return ok && (s.mayHaveCommitted.Load() || (s.exposed.Load() && detector.MayHaveEnded(s.tx)))
}
