package testdb

import (
	"database/sql"
	"net/url"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// WithPool returns the same database on a pool that the test has opened, and closes that pool after the test.
func (db *DB) WithPool(t testing.TB, pool *sql.DB) *DB {
	t.Helper()
	t.Cleanup(func() { require.OK(t, pool.Close()) })

	return &DB{DB: pool, Engine: db.Engine, DSN: db.DSN, Schema: db.Schema}
}

// AsRole opens the same schema of PostgreSQL as a role that may log in.
func (db *DB) AsRole(t testing.TB, role string) *DB {
	t.Helper()

	dsn, err := url.Parse(db.DSN)
	require.OK(t, err)

	dsn.User = url.User(role)

	return open(t, db.Engine, dsn.String(), db.Schema)
}

// Hold runs a statement in a new transaction, which keeps its locks until the caller ends it or the test ends.
func (db *DB) Hold(t testing.TB, statement string) *sql.Tx {
	t.Helper()

	tx, err := db.BeginTx(t.Context(), nil)
	require.OK(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })

	_, err = tx.ExecContext(t.Context(), statement)
	require.OK(t, err)

	return tx
}
