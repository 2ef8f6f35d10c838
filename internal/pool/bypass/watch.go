package bypass

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A handler's statement on the pool may wait for a lock of the handler's own transaction. The handler in turn waits for
// the statement, which the server cannot know, so neither would ever go on. While the statement runs, a lockWatch
// periodically asks the server who blocks the statement, usually over the idle connection of the handler's transaction.
// It cancels the statement if the handler blocks it or seems to, or if another transaction has blocked it for
// Timing.Idle. Watch then returns an error that explains the mistake.

// lockAdvice is the fix for a statement that waits for its handler's locks.
const lockAdvice = "pass msg.Context()"

// Watch calls send, which runs the statement on the connection with the server's id backend, and cancels the statement
// if it waits for the handler's locks. If backend is 0, the id is unknown, and the statement is not watched.
func (s *Statement) Watch(backend int64, send func() error) error {
	inspector, ok := s.DB.Engine.(store.LockInspector)
	if !ok || backend == 0 {
		return send()
	}

	s.watched.Store(true)
	defer s.watched.Store(false)

	w := &lockWatch{Handler: s.Handler, inspector: inspector, backend: backend}

	stop := call.Every(s.DB.Timing.Bypass, w.check)
	defer stop() // also after a panic

	err := send()

	stop()
	if w.problem != "" {
		err = s.fail(w.problem, lockAdvice)
	}

	if w.rolledBack { // the transaction is gone, so even a deliberate statement fails the session
		s.Session.Fail(err)
	}

	return err
}

// WatchConn is like [Statement.Watch], but takes a connection of database/sql. On an engine with a single writer, which
// cannot inspect locks, it limits a write's wait instead.
func (s *Statement) WatchConn(
	ctx context.Context, conn *sql.Conn, backend int64, plainRead bool, send func() error,
) error {
	limiter, ok := s.DB.Engine.(store.WaitLimiter)
	if !ok || plainRead {
		return s.Watch(backend, send)
	}

	restore := limiter.LimitWait(ctx, conn, s.DB.Timing.Bypass)
	defer restore()

	err := send()
	if err != nil && s.DB.Engine.ClassifyError(err) == store.Conflict {
		return s.fail("waits for the write lock that this transaction holds ("+err.Error()+")", lockAdvice)
	}

	return err
}

// BackendID returns the server's id of a connection for [Statement.Watch], or 0 if the server has no such ids.
func (s *Statement) BackendID(ctx context.Context, conn *sql.Conn) (int64, error) {
	if inspector, ok := s.DB.Engine.(store.LockInspector); ok {
		return inspector.BackendID(ctx, s.Tx, conn)
	}

	return 0, nil
}

// lockWatch follows the waits of one statement.
type lockWatch struct {
	*Handler

	inspector store.LockInspector
	backend   int64

	blocker store.Blocker
	seen    int    // how many checks in a row have found the blocker
	problem string // why the statement or the transaction was ended, or ""

	starvedSince time.Time // since when the checks have got no connection, or zero
	rolledBack   bool
}

// A statement is cancelled when this many checks in a row have found it blocked by its own handler, or by an unknown
// transaction. A single check may see a wait that is about to end.
const (
	ownChecks     = 2
	unknownChecks = 6
)

// check inspects the statement once. Without a connection it can neither see nor cancel the statement. If it has got no
// connection for Timing.Idle, it rolls the handler's transaction back, which frees any of its locks that the statement
// waits for.
func (w *lockWatch) check() (again bool) {
	ctx, cancel := context.WithTimeout(context.Background(), w.DB.Timing.Bypass)
	defer cancel()

	err := w.Session.InspectLocks(ctx, w.inspect)
	gotConnection := err == nil

	switch {
	case gotConnection:
		w.starvedSince = time.Time{}
	case w.starvedSince.IsZero():
		w.starvedSince = time.Now()
	case time.Since(w.starvedSince) >= w.DB.Timing.Idle:
		w.problem = fmt.Sprintf("may have waited for %s for a lock that this transaction holds (the pool has no "+
			"connection left to check that)", w.DB.Timing.Idle)
		w.rolledBack = true
		_ = w.Tx.SQL.Rollback() // the attempt fails either way
	}

	return w.problem == ""
}

func (w *lockWatch) inspect(conn store.IdleConn) {
	ctx, cancel := context.WithTimeout(context.Background(), w.DB.Timing.Idle)
	defer cancel()

	blocker, _ := w.inspector.FindBlocker(ctx, conn, w.backend) // after an error, the statement keeps running
	if blocker != w.blocker {
		w.blocker = blocker
		w.seen = 0
	}

	w.seen++
	switch {
	case blocker == store.OwnBlocker && w.seen >= ownChecks:
		w.problem = "waits for a lock that this transaction holds"
	case blocker == store.UnknownBlocker && w.seen >= unknownChecks:
		w.problem = "seems to wait for a lock that this transaction holds"
	case blocker == store.OtherBlocker && time.Duration(w.seen)*w.DB.Timing.Bypass >= w.DB.Timing.Idle:
		// Two handlers may be waiting for each other's transactions, in a deadlock that the server cannot see.
		w.problem = fmt.Sprintf("has waited for %s for a lock, perhaps that of a handler which waits in the same way",
			w.DB.Timing.Idle)
	default:
		return
	}

	_ = w.inspector.CancelStatement(ctx, conn, w.backend) // the attempt fails either way
}
