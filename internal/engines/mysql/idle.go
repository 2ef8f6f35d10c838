package mysql

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// The server can end a transaction that is idle for too long. These methods keep the transaction of a slow handler
// alive; see [store.IdleLimiter].

var _ store.IdleLimiter = Engine{}

// Ping restarts wait_timeout and MariaDB's limits for idle transactions. The inbox sets none of these, but the user
// may.
func (Engine) Ping(ctx context.Context, conn store.IdleConn) error { return conn.Ping(ctx) }

// LiftIdleLimit raises the session's idle timeouts. The pool's next user must not inherit them, so they count as a
// leftover, which closes the connection after the transaction. Only MariaDB runs the part in /*M! */. On Vitess,
// LiftIdleLimit does nothing, because a session cannot change the limits there.
func (Engine) LiftIdleLimit(ctx context.Context, tx *store.Tx) error {
	if isVitess(tx) {
		return nil
	}

	tx.Leftovers.Add(1)

	return tx.Run(ctx, `SET wait_timeout = 2147483 /*M! , idle_transaction_timeout = 0,
		idle_write_transaction_timeout = 0, idle_readonly_transaction_timeout = 0 */`)
}
