package store

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"time"

	"github.com/jmoiron/sqlx"
)

// BlocksStatement reports whether a statement of the service waits for a lock of the transaction. The inbox's own
// statements do not count, such as the claim of a duplicate: no handler waits for them. If in doubt, the result is
// false.
func (c IdleConn) BlocksStatement(ctx context.Context, minWait time.Duration) bool {
	db := c.Tx.db

	inspector, ok := db.Engine.(LockInspector)
	if !ok {
		return false
	}

	waiters, _ := inspector.FindWaiters(ctx, c, minWait) // a server that does not tell shows no waiter

	return slices.ContainsFunc(waiters, func(statement string) bool { return !db.Tables.areNamedIn(statement) })
}

// areNamedIn reports whether a statement has the quoted name of one of the tables, as the inbox's own statements do.
func (t Tables) areNamedIn(statement string) bool {
	statement = strings.ReplaceAll(statement, "`", `"`)

	return slices.ContainsFunc(t.All(), func(name string) bool { return strings.Contains(statement, Quote(name)) })
}

// BlocksPool reports whether users of the pool seem to wait for the transaction's connection: somebody has had to wait
// since the transaction asked for it, and no connection becomes free before ctx ends. The pool's statistics do not tell
// who is still waiting. Background work does not count.
func (tx *Tx) BlocksPool(ctx context.Context) bool {
	if _, all := tx.db.poolInUse(); !all {
		return false
	}

	somebodyWaited := tx.db.serviceWaits(tx.db.Pool.Stats()) != tx.poolWaits
	if !somebodyWaited {
		return false
	}

	conn, err := tx.db.connectForInbox(ctx)
	if err == nil {
		_ = conn.Close()
	}

	return err != nil
}

type backgroundKey struct{}

// InBackground marks the context of work that no handler waits for.
func InBackground(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

// connectForInbox takes a connection for the inbox's own statements. If they run in the background or have a near
// deadline, it excludes their wait from serviceWaits, so that [Tx.BlocksPool] ignores it. Any other wait may be part of
// a deadlock, as when a handler calls Inbox.Stats.
func (db *DB) connectForInbox(ctx context.Context) (*sqlx.Conn, error) {
	deadline, hasDeadline := ctx.Deadline()
	endsSoon := hasDeadline && time.Until(deadline) <= db.Timing.Statement

	pool := db.Pool.Stats()
	if isFull(pool) && (endsSoon || ctx.Value(backgroundKey{}) != nil) {
		db.gate.ownWaits.Add(1)

		defer func() {
			if db.Pool.Stats().WaitCount == pool.WaitCount { // there was no wait after all
				db.gate.ownWaits.Add(-1)
			}
		}()
	}

	return db.connect(ctx)
}

// serviceWaits returns how often the pool's users have had to wait for a connection, without the waits that
// connectForInbox has excluded.
func (db *DB) serviceWaits(pool sql.DBStats) int64 { return pool.WaitCount - db.gate.ownWaits.Load() }

func isFull(pool sql.DBStats) bool {
	return pool.MaxOpenConnections > 0 && pool.InUse >= pool.MaxOpenConnections
}

// IsPoolFull reports whether a further handler would have to wait for a connection.
func (db *DB) IsPoolFull() bool {
	db.gate.mu.Lock()
	defer db.gate.mu.Unlock()

	return len(db.gate.waiting) > 0 || isFull(db.Pool.Stats())
}

// PoolSize returns the limit of the pool's connections, or 0 if it has none.
func (tx *Tx) PoolSize() int { return tx.db.Pool.Stats().MaxOpenConnections }

// WatchPool returns a function that reports whether the pool is stuck: all connections are in use, and no wait for a
// connection has ended since the function's previous call.
func (db *DB) WatchPool() (isStuck func() bool) {
	waited := db.Pool.Stats().WaitDuration

	return func() bool {
		before := waited
		waited = db.Pool.Stats().WaitDuration
		_, all := db.poolInUse()

		return all && waited == before
	}
}
