package store

import (
	"context"
	"sync/atomic"
	"time"
)

// Leftovers counts the locks and settings that a transaction may leave in its connection's session. The pool's next
// user must not inherit them, so [Tx.End] closes a connection that has leftovers, except on SQLite. Leftovers is safe
// for concurrent use.
type Leftovers struct {
	count           atomic.Int32
	unlessCommitted atomic.Bool
	setUp           atomic.Bool
}

// Add counts n more leftovers. A negative n reports leftovers that have been removed from the session.
func (l *Leftovers) Add(n int) { l.count.Add(int32(n)) }

// AddUnlessCommitted records a change that the handler is trusted to undo if its transaction commits. In a failed
// transaction, the inbox may have refused the statement that undoes the change.
func (l *Leftovers) AddUnlessCommitted() { l.unlessCommitted.Store(true) }

// NoteSetUp records that the hooks of a pgx pool have set the session up. [Tx.End] then takes the connection away from
// database/sql, which would hand it to a waiter without these hooks. If it belongs to the pgx pool, it returns there.
func (l *Leftovers) NoteSetUp() { l.setUp.Store(true) }

// Remain reports whether the session may still have leftovers after the transaction.
func (l *Leftovers) Remain(committed bool) bool {
	return l.count.Load() > 0 || (!committed && l.unlessCommitted.Load())
}

// RestoreWith makes End run a statement after the transaction, to undo a session setting.
func (tx *Tx) RestoreWith(statement string) {
	tx.restore.Store(&restoration{statement, tx.restore.Load()})
}

// restoration is a list of statements that undo session settings, the latest first.
type restoration struct {
	statement string
	next      *restoration
}

const restoreTimeout = 2 * time.Second

// restoreSession runs the statements of RestoreWith, and reports whether the connection can be reused. Such a statement
// may commit an open transaction, so it runs only if ended says that the transaction is known to be over. That is not
// certain after database/sql has begun its own rollback, which may not have been sent yet.
func (tx *Tx) restoreSession(ended bool) bool {
	r := tx.restore.Load()
	if r == nil {
		return true
	}

	if !ended {
		return false
	}

	ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
	defer cancel()

	for ; r != nil; r = r.next {
		if _, err := tx.Conn.ExecContext(ctx, r.statement); err != nil {
			return false
		}
	}

	return true
}

// LockKeeper is a dialect with session locks, such as pg_advisory_lock and GET_LOCK.
type LockKeeper interface {
	// KeepLocks makes the locks that a handler is about to release last until the transaction has ended. It returns
	// false, and changes nothing, if that is impossible.
	KeepLocks(ctx context.Context, tx *Tx, release LockRelease) (kept bool, err error)
}

// LockRelease is a handler's statement that releases session locks.
type LockRelease struct {
	Statement string
	Args      []any // nil for a statement of pgx

	// MayBeUndone says that the statement runs in a savepoint whose rollback would keep writes under these locks.
	MayBeUndone bool
}
