package stacks_test

import (
	"database/sql"
	"path/filepath"
	"testing"

	_ "github.com/tursodatabase/go-libsql"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestMigrateNamesAnUnsupportedDriver(t *testing.T) {
	t.Parallel()

	db, err := sql.Open("libsql", "file:"+filepath.Join(t.TempDir(), "shop.db"))
	require.OK(t, err)

	defer db.Close()

	ib, err := inbox.New(db, inbox.SQLite)
	require.OK(t, err)
	require.ErrorNames(t, ib.Migrate(t.Context()), "go-libsql", "modernc.org/sqlite", "mattn/go-sqlite3")
}
