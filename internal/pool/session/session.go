// Package session lets code that was written for a connection pool share one transaction. It runs statements one at a
// time, buffers an open result when the next statement arrives, and turns nested transactions into savepoints. Where a
// transaction cannot behave like a pool, the session fails, and the transaction must not be committed.
//
// Session.mu guards all state in this package, and is held whenever the package uses the connection.
package session

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

// ErrEnded is the error for the context of a handler that no longer has a transaction.
var ErrEnded = fmt.Errorf("inbox: the context belongs to a handler whose transaction has ended; "+
	"wait for goroutines before the handler returns, or use inbox.WithoutTx: %w", sql.ErrTxDone)

var errIgnoredFailure = errors.New("inbox: the handler continued after a failed statement, which aborted the transaction")

// Session coordinates the users of one transaction. It is safe for concurrent use.
type Session struct {
	ctx     context.Context // limits the transaction
	tx      *store.Tx
	dialect store.Dialect

	callback         atomic.Pointer[string]                  // the goroutine that the running statement waits for, see Scope.EnterCallback
	exposed          atomic.Bool                             // user code has the transaction itself
	reported         atomic.Pointer[error]                   // by Fail, and not yet in failure
	interrupt        atomic.Pointer[context.CancelCauseFunc] // see SetInterrupt
	mayHaveCommitted atomic.Bool                             // see noteMayCommit
	missed           atomic.Bool                             // a statement has failed or changed no row, perhaps because of a commit after the snapshot

	mu             sync.Mutex
	isOwner        func() bool        // see RecogniseOwner; may be nil
	isolation      sql.IsolationLevel // LevelDefault until it is known
	cursor         *Cursor            // the result that occupies the connection, or nil
	savepoints     []*savepoint       // open, innermost last
	savepointCount int                // set so far, including released savepoints
	released       chan struct{}      // closed when a savepoint ends; nil if nobody waits
	lastUse        time.Time          // of the connection, while a savepoint is open
	abortedBy      error              // the statement error after which the server accepts only a rollback
	failure        error              // why the transaction must not be committed
	mustRetry      bool               // see failForRetry

	adapted  bool // see Adapt
	final    bool // see Adapt
	hasRead  bool // a handler has read a table without a lock
	snapshot snapshot
	locks    sessionLocks
	staging  []sqltext.Staging
	reuse    savepointReuse
}

// New returns the session of a transaction that began with ctx and opts, which may be nil.
func New(ctx context.Context, tx *store.Tx, dialect store.Dialect, opts *sql.TxOptions) *Session {
	s := &Session{ctx: ctx, tx: tx, dialect: dialect}
	if opts != nil {
		s.isolation = opts.Isolation
	}

	return s
}

// Settle is called when a handler has returned. It waits for a running statement and closes a forgotten result.
func (s *Session) Settle() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if c := s.cursor; c != nil {
		c.err = ErrEnded
		c.startWaiting()
		_ = c.finish(c.result.Discard()) // finish records errors that affect the transaction
	}

	s.rollBackCanceled()

	if len(s.savepoints) > 0 {
		s.fail(errors.New("inbox: an InTx was still running, or a transaction of BeginTx was neither committed nor rolled back, " +
			"when the handler returned"))
	}
}

// Check returns why no further work may be done or committed in the transaction, or nil.
func (s *Session) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.check()
}

func (s *Session) check() error {
	if reason := s.reported.Load(); reason != nil {
		s.fail(*reason)
	}

	if s.abortedBy != nil { // not wrapped: callers would mistake it for the error of their own statement
		s.failForRetry(fmt.Errorf("%w: %s", errIgnoredFailure, s.abortedBy.Error()))
	}

	return s.failure
}

// NeedsGuards reports whether the session failed for a reason that [Handler.GuardsStatements] prevents.
func (s *Session) NeedsGuards() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return errors.Is(s.failure, errIgnoredFailure)
}

// SavepointCount returns how many savepoints the session has set, without checkpoints, which batches do not use.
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

// NoteError records the result of statements that ran directly on the transaction.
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

// Fail keeps the transaction from being committed. It does not wait for a running statement, whose arguments may have called it.
func (s *Session) Fail(reason error) { s.reported.CompareAndSwap(nil, &reason) }

// fail keeps the first reason.
func (s *Session) fail(reason error) {
	if s.failure == nil {
		s.failure = reason
	}

	s.wakeWaiters()
}

// Handler is one call of a handler. The handlers of a batch use a session in turn.
type Handler interface {
	// Open reports whether the handler is still running.
	Open() bool
	// GuardsStatements reports whether each statement gets a savepoint, so that its failure cannot abort the transaction.
	GuardsStatements() bool
	// NoteEarlyUnlock is called when the handler releases a lock of the session before its writes under that lock are committed.
	NoteEarlyUnlock()
}

// Scope is a handler's access to a session, either directly or inside a savepoint. It is safe for concurrent use.
type Scope struct {
	session   *Session
	handler   Handler
	savepoint *savepoint // nil for direct access
}

// Scope returns a handler's direct access.
func (s *Session) Scope(h Handler) *Scope { return &Scope{session: s, handler: h} }

// Tx returns the transaction, for use in the functions that the scope calls.
func (sc *Scope) Tx() *store.Tx { return sc.session.tx }

// IsOpen reports whether the handler is still running.
func (sc *Scope) IsOpen() bool { return sc.handler.Open() }

// Locked calls fn while nobody else uses the session. fn may use the driver's state, but must not send anything.
func (sc *Scope) Locked(fn func() error) error {
	if err := sc.session.lock(); err != nil {
		return err
	}
	defer sc.session.mu.Unlock()

	return fn()
}

// Use calls fn with exclusive use of the connection. fn must not write.
func (sc *Scope) Use(ctx context.Context, fn func() error) error {
	return sc.inTurn(ctx, func() error { return statement{ctx: ctx, scope: sc}.finish(fn()) })
}

// Prepare is Use for a call that the server may refuse, such as preparing a statement.
func (sc *Scope) Prepare(ctx context.Context, send func() error) error {
	return sc.inTurn(ctx, func() error {
		st, err := sc.guard(ctx)
		if err != nil {
			return err
		}

		return st.finish(send())
	})
}

// inTurn calls fn with the session's lock, when the scope may use the connection.
func (sc *Scope) inTurn(ctx context.Context, fn func() error) error {
	return sc.Locked(func() error {
		if err := sc.awaitTurn(ctx, false); err != nil {
			return err
		}

		return fn()
	})
}

// Exec calls send, which runs query, with exclusive use of the connection.
func (sc *Scope) Exec(ctx context.Context, query *sqltext.Statement, send func() error) error {
	if err := sc.session.lock(); err != nil {
		return err
	}
	defer sc.session.mu.Unlock()

	st, err := sc.start(ctx, query, nil)
	if err != nil {
		return err
	}

	return st.finish(send())
}

// statement is a statement that occupies the connection.
type statement struct {
	ctx   context.Context
	scope *Scope
	guard *savepoint // or nil
	sent  bool       // the server runs it, so its success shows that the transaction is not aborted

	effects  sqltext.Effects
	mayWrite bool
}

func (sc *Scope) start(ctx context.Context, query *sqltext.Statement, args []any) (st statement, err error) {
	if err := sc.awaitTurn(ctx, false); err != nil {
		return st, err
	}

	if err := sc.session.noteControl(query); err != nil {
		return st, err
	}

	if err := sc.session.admit(query.Command); err != nil {
		return st, err
	}

	effects, mayWrite := query.Effects, !query.PlainRead
	if err := sc.checkSnapshot(query.Text, args, effects, mayWrite); err != nil {
		return st, err
	}

	if mayWrite {
		sc.noteWrite()
	}

	if effects.LocksRows {
		sc.noteTrace()
	}

	if effects.MayCommit {
		sc.session.noteMayCommit()
	}

	if effects.ChangesSession {
		sc.session.noteSessionChange()
	}

	sc.noteStaging(effects.Staging)

	st, err = sc.guard(ctx)
	st.effects, st.mayWrite = effects, mayWrite

	return st, err
}

// guard returns a statement that is about to be sent, in a savepoint if the handler needs that.
func (sc *Scope) guard(ctx context.Context) (st statement, err error) {
	st = statement{ctx: ctx, scope: sc, sent: true}

	if sc.savepoint == nil && sc.handler.GuardsStatements() {
		st.guard = &savepoint{ctx: context.Background(), wrote: true}
		err = sc.session.push(st.guard)
	}

	sc.session.tx.NoteStatement()

	return st, err
}

// aborter is a dialect in which a failed statement can abort the transaction.
type aborter interface{ AbortsTx(err error) bool }

// finish records the effect of the statement's outcome on the transaction, and returns the error for the caller.
func (st statement) finish(err error) error {
	s := st.scope.session
	s.noteUse()

	if err == nil {
		st.noteLocks()

		if st.guard != nil {
			return s.commit(st.guard)
		}

		if st.sent && st.scope.savepoint != nil { // the user may have rolled back to a savepoint of their own
			st.scope.savepoint.abortedBy = nil
		}

		return nil
	}

	s.missed.Store(true)
	st.pinIfLocking()
	st.scope.noteTrace()

	dialect, canAbort := s.dialect.(aborter)

	switch {
	case st.ctx.Err() != nil: // drivers close the connection or roll back, or else the outcome is unknown
		err = fmt.Errorf("inbox: a statement was interrupted by its context, which ends the handler's whole transaction: %w: %w", st.ctx.Err(), err)
		s.fail(err)
	case errors.Is(err, driver.ErrBadConn), s.dialect.ClassifyError(err) == store.Conflict, s.isBatchLockTimeout(err): // only a new transaction can succeed
		s.failForRetry(err)
	case st.guard != nil:
		_ = s.rollBack(st.guard) // a failed rollback fails the session
	case canAbort && st.scope.savepoint == nil && dialect.AbortsTx(err):
		s.abortedBy = err
	case canAbort && dialect.AbortsTx(err):
		st.scope.savepoint.abortedBy = cmp.Or(st.scope.savepoint.abortedBy, err)
	default:
		s.noteFailedStatement()
	}

	return err
}
