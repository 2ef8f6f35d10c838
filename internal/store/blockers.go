package store

import (
	"context"
	"database/sql"
	"time"
)

// Blocker says whether a statement on another connection waits for a lock of the handler's transaction, or for another
// lock.
type Blocker uint8

// The blockers of a statement.
const (
	NoBlocker      Blocker = iota
	OwnBlocker             // the transaction, directly or through other waiting transactions
	OtherBlocker           // only other transactions
	UnknownBlocker         // the statement may be waiting for a lock, but the role cannot see who holds it
)

// LockInspector is a dialect whose server tells who waits for whom. A "backend" is a connection as the server sees it,
// and "the transaction" is the handler's transaction, [IdleConn].Tx.
type LockInspector interface {
	// BackendID returns the server's id of a connection, or 0 if the server of tx has no such ids.
	BackendID(ctx context.Context, tx *Tx, conn *sql.Conn) (int64, error)
	// OwnBackendID returns the server's id of the transaction's own connection, or 0 if the server has no such ids.
	OwnBackendID(ctx context.Context, conn IdleConn) (int64, error)
	// FindBlocker returns what the running statement of a backend waits for.
	FindBlocker(ctx context.Context, conn IdleConn, backend int64) (Blocker, error)
	// FindWaiters returns the text of each statement that waits for a lock of the transaction; the text may be cut or
	// missing. If the role cannot see locks, it may return the statements that have been running for minWait.
	FindWaiters(ctx context.Context, conn IdleConn, minWait time.Duration) ([]string, error)
	// CancelStatement ends the running statement of a backend. Closing its connection would not do: the server could
	// still run and commit the statement once it gets the lock.
	CancelStatement(ctx context.Context, conn IdleConn, backend int64) error
}

// WaitLimiter is a dialect with one writer, in which every other write waits for a handler's transaction.
type WaitLimiter interface {
	// LimitWait shortens the connection's wait for the write lock until restore is called. It does nothing after an
	// error.
	LimitWait(ctx context.Context, conn *sql.Conn, limit time.Duration) (restore func())
}
