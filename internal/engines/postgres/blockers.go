package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/watermill-inbox/inbox/internal/store"
)

var _ store.LockInspector = Engine{}

// BackendID returns the process id.
func (Engine) BackendID(ctx context.Context, _ *store.Tx, conn *sql.Conn) (pid int64, err error) {
	err = conn.QueryRowContext(ctx, `SELECT pg_backend_pid()`).Scan(&pid)

	return pid, err
}

// OwnBackendID returns the process id.
func (Engine) OwnBackendID(ctx context.Context, conn store.IdleConn) (int64, error) {
	return conn.QueryInt(ctx, `SELECT pg_backend_pid()`)
}

// FindBlocker follows the chain of waits, because a statement queues behind others that wait for the same row.
func (Engine) FindBlocker(ctx context.Context, conn store.IdleConn, pid int64) (store.Blocker, error) {
	blockers, err := conn.Query(ctx, fmt.Sprintf(`WITH RECURSIVE blockers (pid) AS (
			SELECT unnest(pg_blocking_pids(%d)) UNION SELECT unnest(pg_blocking_pids(pid)) FROM blockers
		) SELECT (pid = COALESCE(NULLIF(%d, 0), pg_backend_pid()))::text FROM blockers`, pid, conn.TxBackend))

	switch {
	case len(blockers) == 0:
		return store.NoBlocker, err
	case slices.ContainsFunc(blockers, func(isOwn []string) bool { return isOwn[0] == "true" }):
		return store.OwnBlocker, nil
	default:
		return store.OtherBlocker, nil
	}
}

// CancelStatement needs no privilege for a backend of the same role.
func (Engine) CancelStatement(ctx context.Context, conn store.IdleConn, pid int64) error {
	_, err := conn.Query(ctx, fmt.Sprintf(`SELECT pg_cancel_backend(%d)`, pid))

	return err
}
