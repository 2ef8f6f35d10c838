package start_test

import (
	"database/sql"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAPendingMigrationOnASlowDatabaseStarts(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "while a migration locks its table", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "ProbeTimeout", time.Second)

		ib := db.New(t)
		db.Exec(t, "ALTER TABLE "+db.Table("inbox")+" DROP COLUMN fingerprint")
		db.Exec(t, "DELETE FROM "+db.Table("inbox_migrations")+" WHERE version > 1")

		// Only the second inspection reads this table.
		db.Hold(t, "LOCK TABLE "+db.Table("inbox_migrations"))
		require.OK(t, ib.Plugin(running.NewRouter(t)))
	})
}

func TestARequestWaitsForSQLiteWithoutABusyTimeout(t *testing.T) {
	t.Parallel()

	pool, err := sql.Open("sqlite", "file:"+t.TempDir()+"/shop.db?_pragma=journal_mode(wal)")
	running.CloseLater(t, pool, err)
	pool.SetMaxIdleConns(0) // each request gets a connection that the inbox has never used

	ib, err := inbox.New(pool, inbox.SQLite)
	require.OK(t, err)
	require.OK(t, ib.Migrate(t.Context()))

	var timeout int

	require.OK(t, ib.DB().QueryRow("PRAGMA busy_timeout").Scan(&timeout))
	require.Equal(t, "a request would wait", timeout > 0, true)
}
