package mysql

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/store"
)

// These methods describe how the server's transactions behave. Package session needs that to run a handler's own
// transactions inside the inbox's transaction.

// WeakestIsolation returns the lowest isolation level that a transaction can have.
func (Engine) WeakestIsolation() sql.IsolationLevel { return sql.LevelReadUncommitted }

// DefaultIsolation returns the isolation level of a transaction that began without options. MariaDB before 11.1 knows
// the variable only as tx_isolation, and MySQL only as transaction_isolation.
func (Engine) DefaultIsolation(ctx context.Context, tx *store.Tx) (sql.IsolationLevel, error) {
	var variable, name string

	err := tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&variable, &name) },
		`SHOW SESSION VARIABLES WHERE Variable_name IN ('transaction_isolation', 'tx_isolation')`)
	if err != nil {
		return sql.LevelDefault, err
	}

	return store.ParseIsolation(name)
}

// KeepsSnapshot declares that, at InnoDB's default level, plain reads use the snapshot of the transaction's first read.
func (Engine) KeepsSnapshot() {}
