package session

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/call"
)

// The goroutines of a handler share one connection, whose savepoints form a stack. If a goroutine sent a statement
// inside another goroutine's savepoint, the rollback of that savepoint would undo the statement. So each call first
// waits for its turn, which comes when the other goroutine's savepoint has ended.
//
// But that other goroutine may itself be waiting for the caller. So once the connection has been idle for the turn
// limit, the savepoint becomes "shared", and nobody waits for it any more. overtaking.go deals with the consequences.

// awaitTurn waits until the scope may use the connection, and buffers any open result. forInTx says that the scope is
// about to begin an InTx. The caller holds the lock, which is released while waiting.
func (sc *Scope) awaitTurn(ctx context.Context, forInTx bool) error {
	s := sc.session

	for {
		if !sc.handler.Open() {
			return sc.lateError()
		}

		// An open query may have a savepoint of its own. Buffering the result ends that savepoint.
		if s.cursor != nil && s.cursor.statement.savepoint != nil {
			s.bufferResult()
		}

		s.rollBackCanceled()

		if err := sc.checkUsable(ctx); err != nil {
			return err
		}

		blocker := sc.blocker(forInTx)
		if blocker == nil {
			s.bufferResult()

			top := s.innermost()
			otherIsAborted := top != nil && top != sc.savepoint && top.abortedBy != nil
			if otherIsAborted && !top.hasOuterWork { // only the user may undo outer work, see nested.go
				// The server refuses all statements until top is rolled back. The code that began top may have deferred
				// its rollback, so roll back now.
				_ = s.rollBack(top) // a failed rollback fails the session

				continue
			}

			return s.handlerError()
		}

		if remaining := s.turnLimit - time.Since(s.lastUse); remaining > 0 {
			s.awaitRelease(ctx, remaining)
		} else {
			blocker.shared = true
		}
	}
}

// lateError returns the error for a call after the handler's return.
func (sc *Scope) lateError() error {
	if sc.savepoint == nil {
		return errMissed
	}

	return ErrEnded
}

// checkUsable returns an error if the session has failed, or if ctx or the scope's savepoint has ended.
func (sc *Scope) checkUsable(ctx context.Context) error {
	sp := sc.savepoint

	switch {
	case ctx.Err() != nil && sc.session.mustRetry == nil: // ErrMustRetry explains why the handler's context has ended
		return ctx.Err()
	case sc.session.failure != nil:
		return sc.session.handlerError()
	case sp == nil || !sp.ended:
		return nil
	case sp.abortedBy != nil:
		return fmt.Errorf("inbox: the transaction was rolled back after a failed statement: %s", sp.abortedBy.Error())
	default:
		return sql.ErrTxDone
	}
}

// blocker returns the savepoint of another goroutine that the scope has to wait for, or nil. forInTx says that the
// scope is about to begin an InTx. Only then does it wait for another InTx. A statement does not wait for an InTx,
// because the function of that InTx may have started the calling goroutine.
func (sc *Scope) blocker(forInTx bool) *savepoint {
	top := sc.session.innermost()

	switch {
	case top == nil, top == sc.savepoint:
		return nil
	case top.shared: // it has been idle for too long, see Session.SetTurnLimit
		return nil
	case top.ofInTx && !forInTx:
		return nil
	case top.goroutine == sc.session.goroutine(): // the goroutine would wait for itself
		return nil
	default:
		return top
	}
}

// awaitRelease releases the lock until a savepoint ends, the session fails, ctx ends or limit has passed.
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

// SetTurnLimit sets how long a savepoint may be idle before other goroutines stop waiting for its end. It must precede
// the first handler.
func (s *Session) SetTurnLimit(limit time.Duration) { s.turnLimit = limit }

// noteUse restarts the idle time that [Session.SetTurnLimit] limits.
func (s *Session) noteUse() {
	if len(s.savepoints) > 0 {
		s.lastUse = time.Now()
	}
}

// Owner is the goroutine that calls the handlers.
type Owner interface{ IsCalling() bool }

// RecogniseOwner lets the session recognise its owner. That saves a [call.Goroutine] for each of the owner's
// savepoints, which would take a tenth of an event's processor time. It must precede the first handler.
func (s *Session) RecogniseOwner(owner Owner) { s.owner = owner }

// goroutine identifies the calling goroutine within the session.
func (s *Session) goroutine() string {
	if s.owner != nil && s.owner.IsCalling() {
		return "owner"
	}

	return call.Goroutine()
}

// caller identifies the calling goroutine for a loop over savepoints. That may read the stack, so it happens only on
// demand, and only once.
type caller struct {
	session *Session
	id      string
	isKnown bool
}

func (c *caller) goroutine() string {
	if !c.isKnown {
		c.id = c.session.goroutine()
		c.isKnown = true
	}

	return c.id
}
