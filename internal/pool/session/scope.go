package session

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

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

// patience is how long a savepoint may be idle before other goroutines stop waiting for it: its owner may be waiting for
// them. They then run inside the savepoint, see Scope.noteWrite.
const patience = time.Second

// EnterCallback declares that the running statement waits for the calling goroutine, which runs the user's code. Until leave
// is called, that goroutine gets an error from the session instead of a deadlock.
func (sc *Scope) EnterCallback() (leave func()) {
	id := call.Goroutine()
	sc.session.callback.Store(&id)

	return func() { sc.session.callback.Store(nil) }
}

// RecogniseOwner sets a function that recognises the goroutine which calls the handlers. That saves [call.Goroutine] for each of
// their savepoints, which would take a tenth of an event's processor time.
func (s *Session) RecogniseOwner(isOwner func() bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.isOwner = isOwner
}

// goroutine identifies the calling goroutine within the session.
func (s *Session) goroutine() string {
	if s.isOwner != nil && s.isOwner() {
		return "owner"
	}

	return call.Goroutine()
}

func (s *Session) lock() error {
	if id := s.callback.Load(); id != nil && (*id == call.Goroutine() || !call.IdentifiesGoroutines()) {
		return errors.New("inbox: the source of a COPY cannot use the handler's transaction; collect its rows first")
	}

	s.mu.Lock()

	return nil
}

// awaitTurn waits until the scope may use the connection, and frees it. Savepoints form a stack, so goroutines take turns
// with them. The lock is released while waiting.
func (sc *Scope) awaitTurn(ctx context.Context, forInTx bool) error {
	s := sc.session

	for {
		if !sc.handler.Open() {
			return ErrEnded
		}

		if s.cursor != nil && s.cursor.statement.guard != nil { // a guard ends with its result
			s.bufferResult()
		}

		s.rollBackCanceled()

		switch {
		case s.failure != nil:
			return s.refusal()
		case ctx.Err() != nil:
			return ctx.Err()
		case sc.savepoint != nil && sc.savepoint.ended && sc.savepoint.abortedBy != nil:
			return fmt.Errorf("inbox: the transaction was rolled back after a failed statement: %s", sc.savepoint.abortedBy.Error())
		case sc.savepoint != nil && sc.savepoint.ended:
			return sql.ErrTxDone
		}

		blocker := sc.blocker(forInTx)
		if blocker == nil {
			s.bufferResult()

			if top := s.innermost(); top != nil && top != sc.savepoint && top.abortedBy != nil {
				_ = s.rollBack(top) // its owner can only roll back, and may have deferred that; a failure fails the session

				continue
			}

			return s.refusal()
		}

		if remaining := patience - time.Since(s.lastUse); remaining > 0 {
			s.awaitRelease(ctx, remaining)
		} else {
			blocker.shared = true
		}
	}
}

// blocker returns the savepoint of another goroutine that the scope has to wait for, or nil. Only an InTx waits for an
// InTx, whose function may have started the calling goroutine.
func (sc *Scope) blocker(forInTx bool) *savepoint {
	top := sc.session.innermost()
	if top == nil || top == sc.savepoint || top.shared || top.inTx && !forInTx || top.goroutine == sc.session.goroutine() {
		return nil
	}

	return top
}

func (s *Session) awaitRelease(ctx context.Context, limit time.Duration) {
	if s.released == nil {
		s.released = make(chan struct{})
	}

	released := s.released

	s.mu.Unlock()
	defer s.mu.Lock()

	select {
	case <-released:
	case <-ctx.Done():
	case <-time.After(limit):
	}
}

func (s *Session) wakeWaiters() {
	if s.released != nil {
		close(s.released)
		s.released = nil
	}
}

func (s *Session) noteUse() {
	if len(s.savepoints) > 0 {
		s.lastUse = time.Now()
	}
}
