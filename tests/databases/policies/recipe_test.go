package policies_test

import (
	"context"
	"database/sql"
)

// asTenant runs fn in a transaction that sees only the tenant's rows. db is ib.DB().
func asTenant(ctx context.Context, db *sql.DB, tenant string, fn func(tx *sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	if _, err := tx.ExecContext(ctx, "SELECT set_config('app.tenant', $1, true)", tenant); err != nil {
		return err
	}

	if err := fn(tx); err != nil {
		return err
	}

	return tx.Commit()
}
