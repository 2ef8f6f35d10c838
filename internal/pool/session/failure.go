package session

import (
	"context"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/store"
)

// A session that has failed must not be committed, and refuses all further statements. The first reason is kept in
// Session.failure. There are three ways to fail:
//
//	fail             the handler's further calls return the reason
//	failForRetry     they return ErrMustRetry, and the handler's context ends; a new transaction may succeed
//	failAndRollBack  like fail, and also rolls back at once, because the server may have ended the transaction
//
// These need Session.mu. Code that cannot take it calls Fail or GiveWay, which only leave the reason in
// Session.reported. The next check picks the reason up through takeReported.

var errIgnoredFailure = errors.New("inbox: the handler continued after a failed statement, " +
	"which aborted the transaction")

// ErrMustRetry is in the error of every call after a failure that only a new transaction can resolve, such as a deadlock.
var ErrMustRetry = errors.New("inbox: the handler's transaction cannot continue")

// ErrEarlierStatement is in the error of every call, and of the commit, after a statement that its context has
// interrupted. On a pool, only that statement would have failed. It matches context.Canceled even after a timeout,
// because many repositories repeat every other error, and no further try can succeed.
var ErrEarlierStatement error = earlierStatementError{}

type earlierStatementError struct{}

func (earlierStatementError) Error() string { return "an earlier statement has failed" }
func (earlierStatementError) Unwrap() error { return context.Canceled }

// Timeout returns the session's failure if a statement's deadline has caused it, and otherwise nil.
func (s *Session) Timeout() error {
	failure := s.knownFailure()
	if errors.Is(failure, ErrEarlierStatement) && errors.Is(failure, context.DeadlineExceeded) {
		return failure
	}

	return nil
}

// Check returns nil if the transaction can still be used and committed, and otherwise the reason.
func (s *Session) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.check()
}

func (s *Session) check() error {
	s.takeReported()

	// abortedBy is quoted and not wrapped, because callers would mistake it for the error of their own statement.
	if s.abortedBy != nil {
		s.failForRetry(fmt.Errorf("%w: %s", errIgnoredFailure, s.abortedBy.Error()))
	}

	return s.failure
}

// Fail keeps the transaction from being committed. It takes no lock, because the caller may be inside a running
// statement, for example in the Value method of an argument.
func (s *Session) Fail(reason error) { s.reported.CompareAndSwap(nil, &reason) }

// takeReported fails the session if Fail or GiveWay has been called.
func (s *Session) takeReported() {
	switch reason := s.reported.Load(); {
	case reason == nil:
	case errors.As(*reason, new(gaveWay)):
		s.failForRetry(*reason)
	default:
		s.fail(*reason)
	}
}

// fail keeps the transaction from being committed. The first reason counts.
func (s *Session) fail(reason error) {
	if s.failure == nil {
		s.failure = reason
	}

	s.wakeWaiters()
}

// failForRetry fails the session for a reason that may not recur in a new transaction, and ends the handler's context.
func (s *Session) failForRetry(reason error) {
	if s.failure != nil {
		return
	}

	s.fail(reason)
	s.mustRetry = fmt.Errorf("%w, because %s; return this error, and the inbox calls the handler again",
		ErrMustRetry, describeCause(reason))

	if interrupt, ok := s.interrupt.Load().(context.CancelCauseFunc); ok {
		interrupt(s.mustRetry)
	}
}

// RetryCause says why the session has failed with [ErrMustRetry].
func (s *Session) RetryCause() string { return describeCause(s.knownFailure()) }

// describeCause neither quotes the reason nor uses a word such as "deadlock", so that a repository's own retry loop
// does not repeat the statement.
func describeCause(reason error) string {
	switch {
	case errors.Is(reason, errIgnoredFailure):
		return "the handler went on after a failed statement"
	case errors.As(reason, new(*IsolationError)):
		return "the handler needs another isolation level"
	case errors.Is(reason, errOvertaken):
		return "the handler's goroutines have overlapping transactions"
	case errors.As(reason, new(gaveWay)):
		return "other work was waiting for the handler"
	case errors.Is(reason, errCommitInBatch), errors.Is(reason, errNoSavepoint):
		return "the handler needs a transaction of its own"
	case errors.Is(reason, ErrRefusedConn):
		return "a hook of the pool has refused the session"
	default:
		return "the database has stopped it"
	}
}

// refuseForRetry calls failForRetry, and returns the error that the handler's current statement gets.
func (s *Session) refuseForRetry(reason error) error {
	s.failForRetry(reason)

	return s.handlerError()
}

// failAndRollBack does nothing if err is nil. Otherwise the server may have ended the transaction, so it rolls back the
// sql.Tx to keep the handler from writing outside a transaction.
func (s *Session) failAndRollBack(err error) error {
	if err != nil {
		s.fail(err)
		_ = s.tx.SQL.Rollback()
	}

	return err
}

// handlerError returns the error that a handler's calls get from a failed session, or nil.
func (s *Session) handlerError() error {
	err := s.check()

	switch {
	case s.mustRetry == nil:
		return err
	case s.interrupt.Load() == nil:
		// The inbox cannot end the context of an InTx without the middleware, so the error has to end its retry loop.
		return fmt.Errorf("%w: %w", s.mustRetry, context.Canceled)
	default:
		return s.mustRetry
	}
}

// SetInterrupt sets the function that ends the running handler's context when the session fails with [ErrMustRetry].
func (s *Session) SetInterrupt(interrupt context.CancelCauseFunc) { s.interrupt.Store(interrupt) }

// Explain returns the error of a handler's call, given the error that the handler has returned. After [ErrMustRetry]
// the result wraps only the original failure, so that nothing which the handler has added to it decides the outcome.
func (s *Session) Explain(returned error) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.takeReported()
	switch {
	case s.mustRetry == nil:
		return returned
	case returned == nil || errors.Is(s.failure, returned):
		return s.failure
	default:
		return fmt.Errorf("%w; the handler then returned: %s", s.failure, returned.Error())
	}
}

// NeedsGuards reports whether the session failed for a reason that [Handler.GuardsStatements] prevents.
func (s *Session) NeedsGuards() bool { return errors.Is(s.knownFailure(), errIgnoredFailure) }

// HasFailed reports whether the inbox has kept the transaction from continuing, for example after a query's timeout. A
// statement that the server has rejected does not count.
func (s *Session) HasFailed() bool { return s.reported.Load() != nil || s.knownFailure() != nil }

// IsDoomed reports whether the transaction can no longer be committed, if its handler goes on. The caller may be inside
// a statement, so IsDoomed does not wait for the lock: a session that runs a statement has not failed before it.
func (s *Session) IsDoomed() bool {
	if !s.mu.TryLock() {
		return false
	}
	defer s.mu.Unlock()

	return s.check() != nil
}

// GuardStatements gives each further statement a savepoint, if its failure would otherwise abort the transaction.
func (s *Session) GuardStatements() {
	if _, canAbort := s.dialect.(aborter); canAbort {
		s.guardsAll.Store(true)
	}
}

// knownFailure returns the failure so far. Unlike Check, it looks for no new failure.
func (s *Session) knownFailure() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.failure
}

// NoteError gets the result of statements that ran directly on the sql.Tx. It fails the session if the error may be a
// batch's lock timeout, and ignores all other errors.
func (s *Session) NoteError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err != nil && s.isBatchLockTimeout(err) {
		s.fail(err)
	}
}

// isBatchLockTimeout reports whether err may be due to the short lock timeout of a batch. The handler must not continue
// after such an error, because the statement might succeed in a transaction of its own.
func (s *Session) isBatchLockTimeout(err error) bool {
	return s.tx.Batch && s.dialect.ClassifyError(err) == store.Locked
}
