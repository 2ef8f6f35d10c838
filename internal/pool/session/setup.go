package session

import (
	"context"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/store"
)

// A pool may set a connection up for each statement or transaction, for example with the tenant of its context. A
// handler's connection was taken before those contexts existed, so the pool's client repeats the set-up in the
// transaction. A set-up precedes the savepoints of its work, because on a pool no rollback undoes it.

// ErrRefusedConn is the error of a [SetUp] that asks for another connection. The inbox repeats the handler a few times.
var ErrRefusedConn = errors.New("inbox: a hook of the pool has refused the handler's connection")

// SetUp sets the connection up for statements or for a nested transaction. It has exclusive use of the connection.
type SetUp func(ctx context.Context, sc *Scope) error

// roleKeeper is a dialect in which a set-up can change the role.
type roleKeeper interface {
	Role(ctx context.Context, tx *store.Tx) (string, error)
	SetRole(ctx context.Context, tx *store.Tx, role string) error
}

type setUps struct {
	count   int
	role    string // before the first set-up
	pending bool   // the role has to be restored
}

// WithSetUp returns a scope that calls setUp before each statement and each nested transaction.
func (sc *Scope) WithSetUp(setUp SetUp) *Scope {
	with := *sc
	with.setUp = setUp

	return &with
}

// runSetUp calls the scope's set-up, if it has one. A nested transaction keeps its set-up until another interferes.
func (sc *Scope) runSetUp(ctx context.Context) error {
	s := sc.session
	if sc.setUp == nil || sc.savepoint != nil && sc.savepoint.setUps == s.setUps.count {
		return nil
	}

	// The connection's next user needs a set-up of its own. After a rollback, a hook's notes about the session are wrong.
	s.tx.Leftovers.NoteSetUp()
	s.tx.Leftovers.AddUnlessCommitted()
	s.tx.NoteStatement()

	err := s.saveRole(ctx)
	if err == nil {
		s.setUps.count++
		s.setUps.pending = true
		err = sc.setUp(ctx, sc)
	}

	if errors.Is(err, ErrRefusedConn) && ctx.Err() == nil {
		return s.refuseForRetry(err)
	}

	if err != nil {
		return statement{ctx: ctx, scope: sc}.handleFailure(err)
	}

	return nil
}

func (s *Session) saveRole(ctx context.Context) (err error) {
	if dialect, ok := s.dialect.(roleKeeper); ok && s.setUps.count == 0 {
		s.setUps.role, err = dialect.Role(ctx, s.tx)
	}

	return err
}

// RestoreRole returns to the role that has claimed the event, because a tenant's role may lack the privileges for the
// inbox's own statements. Other settings stay for deferred triggers. If RestoreRole fails, the session fails.
func (s *Session) RestoreRole() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.restoreRole()
}

func (s *Session) restoreRole() {
	dialect, ok := s.dialect.(roleKeeper)
	if !ok || !s.setUps.pending {
		return
	}

	s.bufferResult()

	if s.failure != nil || s.abortedBy != nil {
		return
	}

	s.setUps.pending = false

	if err := dialect.SetRole(s.ctx, s.tx, s.setUps.role); err != nil {
		s.fail(fmt.Errorf("inbox: restoring the role after a hook of the pool: %w", err))
	}
}

// NeedsAnotherConn reports whether the session has failed with [ErrRefusedConn].
func (s *Session) NeedsAnotherConn() bool { return errors.Is(s.knownFailure(), ErrRefusedConn) }

// NoteMissingSetUp tells the [Handler] that a set-up cannot run in a transaction.
func (sc *Scope) NoteMissingSetUp() { sc.handler.NoteMissingSetUp() }
