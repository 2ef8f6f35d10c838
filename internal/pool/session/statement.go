package session

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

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

// sessionLocks follows locks such as pg_advisory_lock and GET_LOCK. On a pool, the writes under such a lock are committed before
// its release. In a handler they are not, so the next holder can miss them.
type sessionLocks struct {
	writes int
	held   []int // the value of writes at each lock, innermost last
}

// note records a successful statement, and reports whether it has released a lock that covers writes.
func (l *sessionLocks) note(effects sqltext.Effects, mayWrite bool) (early bool) {
	switch last := len(l.held) - 1; {
	case effects.ReleasesLock && last >= 0:
		early, l.held = l.writes > l.held[last], l.held[:last]
	case effects.TakesLock:
		l.held = append(l.held, l.writes)
	case mayWrite:
		l.writes++
	}

	return early
}

// noteLocks follows a successful statement. A lock that is still held at the end of the transaction pins the
// connection, because the inbox may have refused the statement that releases it.
func (st statement) noteLocks() {
	s := st.scope.session
	held := len(s.locks.held)

	if s.locks.note(st.effects, st.mayWrite) {
		st.scope.handler.NoteEarlyUnlock()
	}

	s.tx.Leftovers.Add(len(s.locks.held) - held)
}

// pinIfLocking follows a failed statement. The server may have granted its lock before the failure, for example just as a batch's
// lock timeout expired, and only the end of the connection releases that lock.
func (st statement) pinIfLocking() {
	if st.effects.TakesLock {
		st.scope.session.tx.Leftovers.Add(1)
	}
}

// sessionReverter is a dialect whose rollback also undoes changes to the session, such as settings and temporary tables.
type sessionReverter interface{ RevertsSession() }

// noteSessionChange precedes a statement that changes the session, which it may do even if it then fails.
func (s *Session) noteSessionChange() {
	if _, reverts := s.dialect.(sessionReverter); !reverts {
		s.tx.Leftovers.AddUnlessCommitted()
	}
}

// stager is a dialect with temporary tables that a commit empties or drops.
type stager interface {
	// ClearStaging returns a statement that does to a table what a commit would do. The table need not exist.
	ClearStaging(table string, drop bool) string
}

// noteStaging remembers the tables that the commit of a nested transaction must clear. The server's catalogue does not have
// this property, so only the text of the statement tells.
func (sc *Scope) noteStaging(tables []sqltext.Staging) {
	s := sc.session

	for _, table := range tables {
		if (sc.savepoint != nil || !table.Dropped) && !slices.Contains(s.staging, table) {
			s.staging = append(s.staging, table)
		}
	}
}

// clearStaging precedes the commit of a nested transaction. It does nothing while another transaction of the user is open,
// which may still need its rows.
func (s *Session) clearStaging(sp *savepoint) error {
	dialect, ok := s.dialect.(stager)
	if !ok || !sp.ofUser || s.usersTransaction() != sp || sp != s.innermost() {
		return nil
	}

	for _, table := range s.staging {
		if err := s.execOwn(dialect.ClearStaging(table.Name, table.Dropped)); err != nil {
			return err
		}
	}

	s.staging = slices.DeleteFunc(s.staging, func(table sqltext.Staging) bool { return table.Dropped })

	return nil
}
