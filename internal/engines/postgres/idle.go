package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// The server can end a transaction that is idle for too long. These methods keep the transaction of a slow handler
// alive; see [store.IdleLimiter].

var _ store.IdleLimiter = Engine{}

// Ping sends an empty statement. The Ping of lib/pq would break a running COPY, whereas its Query refuses to run then.
func (Engine) Ping(ctx context.Context, conn store.IdleConn) error {
	if conn.DriverPackage() != libPQ {
		return conn.Ping(ctx)
	}

	_, err := conn.Query(ctx, ";")

	return err
}

// LiftIdleLimit sets the longest limit rather than 0 (no limit), because the claim's statement takes 0 as unset and
// applies the inbox's limit. TCP keepalives then find a vanished host in about a minute, unless a proxy answers them.
func (Engine) LiftIdleLimit(ctx context.Context, tx *store.Tx) error {
	return tx.Run(ctx, `SELECT set_config('idle_in_transaction_session_timeout', '2147483647', true),
		set_config('tcp_keepalives_idle', '30', true), set_config('tcp_keepalives_interval', '10', true),
		set_config('tcp_keepalives_count', '3', true)`)
}
