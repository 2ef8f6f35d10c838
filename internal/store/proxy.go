package store

import (
	"context"
	"database/sql"
)

// Proxied is an engine whose server may be a proxy in front of other servers.
type Proxied interface {
	// PrepareSession runs before a transaction begins, and returns the options to begin it with.
	PrepareSession(ctx context.Context, tx *Tx, opts *sql.TxOptions, limits *Limits) (*sql.TxOptions, error)
	// IsBackendLost reports whether the proxy has lost the connection that had the transaction.
	IsBackendLost(err error) bool
	// Redact removes the statement and its arguments, which the proxy quotes, from an error.
	Redact(err error) error
}

func (db *DB) isBackendLost(err error) bool {
	proxied, ok := db.Engine.(Proxied)

	return ok && proxied.IsBackendLost(err)
}
