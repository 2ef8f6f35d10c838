package faultdriver

import (
	"database/sql"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Open opens a second pool on a test's database, through the returned connector. Both are closed after the test.
func Open(t testing.TB, db *testdb.DB) (*testdb.DB, *Connector) {
	t.Helper()

	connector, err := Wrap(db.Engine.Driver, db.DSN)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, connector.CloseIdle()) })

	return db.WithPool(t, sql.OpenDB(connector)), connector
}
