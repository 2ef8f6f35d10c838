package testdb

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/engines/mysql"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/engines/sqlite"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// Store returns the library's internal access to the inbox's tables, for tests of an engine's statements.
func (db *DB) Store(t testing.TB) *store.DB {
	t.Helper()

	tables, err := store.ParseTables(db.Inbox())
	require.OK(t, err)

	engines := map[inbox.Dialect]store.Engine{inbox.Postgres: postgres.Engine{}, inbox.SQLite: sqlite.Engine{}, inbox.MySQL: mysql.Engine{}}

	return store.New(db.DB, engines[db.Engine.Dialect], tables, store.Settings{Logger: watermill.NopLogger{}})
}

// WaitingOutputs returns the first thousand rows of outputs that wait, oldest first.
func (db *DB) WaitingOutputs(t testing.TB) (rows []store.Waiting) {
	t.Helper()

	s := db.Store(t)
	require.OK(t, s.Read(t.Context(), func(tx *store.Tx) (err error) {
		rows, err = s.Ledger.WaitingOutputs(t.Context(), tx, store.Position{}, 1000)

		return err
	}))

	return rows
}
