// Package session lets code that was written for a connection pool share a handler's transaction. It runs statements
// one at a time, buffers an open result when the next statement arrives, and turns the user's transactions into
// savepoints. Where a transaction cannot behave like a pool, the session fails, and the transaction must not be
// committed.
//
// A [Session] belongs to one transaction. Statements reach it through a [Scope], which adds the handler and the
// savepoint that they belong to. Session.mu guards all state in this package, and is held whenever the package uses the
// connection.
package session

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

// ErrEnded is the error for the context of a handler that no longer has a transaction.
var ErrEnded = fmt.Errorf("inbox: the context belongs to a handler whose transaction has ended; "+
	"wait for goroutines before the handler returns, or start them in inbox.AfterCommit with its context: %w",
	sql.ErrTxDone)

var errIgnoredFailure = errors.New("inbox: the handler continued after a failed statement, " +
	"which aborted the transaction")

// Session coordinates the users of one transaction. It is safe for concurrent use.
type Session struct {
	ctx     context.Context // limits the transaction
	tx      *store.Tx
	dialect store.Dialect

	turnLimit time.Duration // see SetTurnLimit
	owner     Owner         // see RecogniseOwner; may be nil
	requested bool          // the transaction began with an isolation level
	adapted   bool          // the inbox has chosen the isolation level, see Adapt

	// These fields are used without mu.
	callback         atomic.Pointer[string] // see Scope.EnterCallback
	exposed          atomic.Bool            // user code has the sql.Tx itself, see Expose
	reported         atomic.Pointer[error]  // the reason passed to Fail; see takeReported
	interrupt        atomic.Value           // a context.CancelCauseFunc, see SetInterrupt
	mayHaveCommitted atomic.Bool            // see noteMayCommit
	wrote            atomic.Bool            // see MayHaveWritten

	mu     sync.Mutex
	cursor *Cursor // the result that occupies the connection, or nil

	abortedBy error // the statement error after which the server accepts only a rollback
	failure   error // why the transaction must not be committed
	mustRetry bool  // see failForRetry

	savepoints     []*savepoint  // the open savepoints, innermost last
	savepointCount int           // counts all savepoints set so far, even if they are released
	released       chan struct{} // closed when a savepoint ends; nil if no goroutine waits for its turn
	lastUse        time.Time     // when the connection was last used; updated only while a savepoint is open
	reuse          savepointReuse

	isolation sql.IsolationLevel // LevelDefault until it is known
	handler   Handler            // see BeginCall
	snapshot  snapshot
	polling   pollDetector
	locks     sessionLocks
	staging   []sqltext.Staging // see Scope.noteStaging
}

// New returns the session of a transaction that began with ctx and opts, which may be nil.
func New(ctx context.Context, tx *store.Tx, dialect store.Dialect, opts *sql.TxOptions) *Session {
	s := &Session{ctx: ctx, tx: tx, dialect: dialect, turnLimit: timing.Default().Turn}
	if opts != nil {
		s.isolation = opts.Isolation
		s.requested = opts.Isolation != sql.LevelDefault
	}

	return s
}

// Settle is called when a handler has returned. It waits for a running statement, closes a result that the handler has
// left open, and fails the session if a savepoint is still open.
func (s *Session) Settle() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if c := s.cursor; c != nil {
		c.err = ErrEnded
		c.startWaiting()
		_ = c.finish(c.result.Discard()) // finish records errors that affect the transaction
	}

	s.rollBackCanceled()
	_ = s.checkExposure() // Check returns the error

	if len(s.savepoints) > 0 {
		s.fail(errors.New("inbox: an InTx was still running, or a transaction of BeginTx was neither committed nor " +
			"rolled back, when the handler returned"))
	}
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

// NeedsGuards reports whether the session failed for a reason that [Handler.GuardsStatements] prevents.
func (s *Session) NeedsGuards() bool { return errors.Is(s.knownFailure(), errIgnoredFailure) }

// knownFailure returns the failure so far. Unlike Check, it looks for no new failure.
func (s *Session) knownFailure() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.failure
}

// SavepointCount returns how many savepoints the session has set. It does not count checkpoints, which batches do not
// use.
func (s *Session) SavepointCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.savepointCount
}

// IsInSavepoint reports whether a savepoint is open, whose rollback would undo the next statement.
func (s *Session) IsInSavepoint() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return len(s.savepoints) > 0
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

// Fail keeps the transaction from being committed. It takes no lock, because the caller may be inside a running
// statement, for example in the Value method of an argument.
func (s *Session) Fail(reason error) { s.reported.CompareAndSwap(nil, &reason) }

// fail keeps the transaction from being committed. The first reason counts.
func (s *Session) fail(reason error) {
	if s.failure == nil {
		s.failure = reason
	}

	s.wakeWaiters()
}

// ErrMustRetry is the error of every call after a failure that only a new transaction can resolve, such as a deadlock.
// It neither wraps nor quotes that failure, so that a repository's own retry loop does not repeat the statement.
var ErrMustRetry = errors.New("inbox: the handler's transaction cannot continue; return this error, " +
	"and the inbox calls the handler again")

// failForRetry fails the session for a reason that may not recur in a new transaction, and ends the handler's context.
func (s *Session) failForRetry(reason error) {
	if s.failure != nil {
		return
	}

	s.fail(reason)
	s.mustRetry = true

	if interrupt, ok := s.interrupt.Load().(context.CancelCauseFunc); ok {
		interrupt(ErrMustRetry)
	}
}

// refuseForRetry calls failForRetry, and returns the error that the handler's current statement gets.
func (s *Session) refuseForRetry(reason error) error {
	s.failForRetry(reason)

	return s.handlerError()
}

// handlerError returns the error that a handler's calls get from a failed session, or nil.
func (s *Session) handlerError() error {
	err := s.check()
	if !s.mustRetry {
		return err
	}

	return ErrMustRetry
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
	case !s.mustRetry:
		return returned
	case returned == nil || errors.Is(s.failure, returned):
		return s.failure
	default:
		return fmt.Errorf("%w; the handler then returned: %s", s.failure, returned.Error())
	}
}

// Expose is called before user code gets the sql.Tx itself, whose statements the session cannot see. It checks the
// isolation level (see admitExposure), and engages the transaction's [store.Guard], which protects the claims if the
// server ends the transaction unnoticed. If either fails, the transaction is rolled back and the session fails.
func (s *Session) Expose() error {
	s.wrote.Store(true)
	s.markExposed()

	if err := s.admitExposure(); err != nil {
		return err
	}

	if s.tx.Guard == nil || s.tx.Guard.IsEngaged() {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.bufferResult()

	return s.failAndRollBack(s.tx.Guard.Engage(s.ctx))
}

// admitByGuard shows the next statement to the transaction's [store.Guard], if the engine has set any.
func (s *Session) admitByGuard(command sqltext.Command) error {
	if s.tx.Guard == nil {
		return nil
	}

	// A statement that may end the transaction engages the guard. In a batch, a savepoint command counts as such a
	// statement: the guard sets a savepoint of its own there, which the release of an earlier savepoint would also
	// release.
	keepsTx := command == sqltext.DataCommand || (command == sqltext.SavepointCommand && !s.tx.Batch)

	return s.failAndRollBack(s.tx.Guard.Admit(s.ctx, !keepsTx))
}

// noteFailedStatement engages the guard, because the server may have rolled back.
func (s *Session) noteFailedStatement() {
	if s.tx.Guard != nil {
		_ = s.failAndRollBack(s.tx.Guard.Engage(s.ctx)) // the next statement and Check return the error
	}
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

// execOwn runs a statement of the session itself, such as SAVEPOINT.
func (s *Session) execOwn(statement string) error {
	if s.tx.Guard != nil { // without a guard, the statement need not be parsed
		if err := s.admitByGuard(sqltext.Parse(statement).Command); err != nil {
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

var errCommitInBatch = errors.New("inbox: a statement of the handler may commit the transaction, " +
	"which other events share")

// checkCommit is called before each statement, and fails a batch that the statement could commit. The handler then runs
// alone. Only a server that needs a [store.Guard] also commits implicitly.
func (s *Session) checkCommit(effects sqltext.Effects) error {
	mayCommit := effects.Commits || (effects.MayCommit && s.tx.Guard != nil)
	if !mayCommit || !s.tx.Batch {
		return nil
	}

	return s.refuseForRetry(errCommitInBatch)
}

// noteMayCommit is called before a statement that may commit the transaction. It has the engine identify the
// transaction first, so that a commit can be detected later (see [store.CommitDetector]).
func (s *Session) noteMayCommit() {
	if detector, ok := s.dialect.(store.CommitDetector); ok && !s.mayHaveCommitted.Load() {
		err := detector.EnsureStamp(s.ctx, s.tx)
		s.mayHaveCommitted.Store(err == nil) // after an error the transaction cannot commit
	}
}

// MayHaveWritten reports whether the running handler has sent a statement that may write, or has got the sql.Tx itself.
func (s *Session) MayHaveWritten() bool { return s.wrote.Load() }

// MayHaveCommitted reports whether a handler may have committed the transaction. It must precede the rollback.
func (s *Session) MayHaveCommitted() bool {
	detector, ok := s.dialect.(store.CommitDetector)

	return ok && (s.mayHaveCommitted.Load() || (s.exposed.Load() && detector.MayHaveEnded(s.tx)))
}
