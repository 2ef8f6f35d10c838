package conformance_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestReady(t *testing.T) {
	t.Parallel()

	ctx := context.Background()

	testdb.ForEach(t, testdb.All, "returns an error until the tables exist, and writes nothing", func(t *testing.T, db *testdb.DB) {
		ib := newBare(t, db)
		require.ErrorIs(t, ib.Ready(ctx), inbox.ErrNotMigrated)
		require.OK(t, ib.Migrate(ctx))
		require.OK(t, ib.Ready(ctx))
		require.Equal(t, "rows", db.Count(t, "inbox"), 0)
		db.Exec(t, "DROP TABLE "+db.Table("inbox_payloads"))
		require.ErrorIs(t, ib.Ready(ctx), inbox.ErrNotMigrated)
	})

	// Not with lib/pq: it begins read-write transactions explicitly, whatever the server's default is.
	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.SQLite}, "returns an error if the database is read-only", func(t *testing.T, db *testdb.DB) {
		require.OK(t, newBare(t, db).Migrate(ctx))
		db.SetMaxOpenConns(1)

		readOnly, writable := "SET default_transaction_read_only = on", "SET default_transaction_read_only = off"
		if db.Engine.Dialect == inbox.SQLite {
			readOnly, writable = "PRAGMA query_only = on", "PRAGMA query_only = off"
		}

		db.Exec(t, readOnly)
		t.Cleanup(func() { db.Exec(t, writable) })
		require.ErrorNames(t, newBare(t, db).Ready(ctx), db.Schema, "not ready")
	})

	testdb.ForEach(t, testdb.Postgres, "returns an error if the role may not write", func(t *testing.T, db *testdb.DB) {
		require.OK(t, newBare(t, db).Migrate(ctx))
		db.SetMaxOpenConns(1)

		role := db.Schema + "_reader"
		db.Exec(t, "CREATE ROLE "+role)
		t.Cleanup(func() { db.Exec(t, "RESET ROLE; DROP OWNED BY "+role+"; DROP ROLE "+role) })
		db.Exec(t, "GRANT USAGE ON SCHEMA "+db.Schema+" TO "+role)
		db.Exec(t, "GRANT SELECT ON ALL TABLES IN SCHEMA "+db.Schema+" TO "+role)
		db.Exec(t, "SET ROLE "+role)
		require.ErrorNames(t, newBare(t, db).Ready(ctx), "permission denied")
	})

	// SQLite has one writer at a time. This may be a handler that runs for minutes.
	testdb.ForEach(t, testdb.All, "does not wait for writers, and neither does Subscribe", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)

		tx := db.Hold(t, "DELETE FROM "+db.Table("inbox"))

		ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // shorter than SQLite's busy timeout in the tests, which is 10 s
		defer cancel()

		require.OK(t, ib.Ready(ctx))

		sub, err := ib.Subscriber("billing", gochannel.NewGoChannel(gochannel.Config{}, nil))
		require.OK(t, err)
		_, err = sub.Subscribe(ctx, "orders")
		require.OK(t, err)
		require.OK(t, tx.Rollback())
		require.OK(t, sub.Close())
	})

	testdb.ForEach(t, testdb.All, "waits for a connection until its context ends", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)
		db.SetMaxOpenConns(1)

		conn, err := db.Conn(ctx)
		require.OK(t, err)
		defer conn.Close()

		ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()

		require.ErrorIs(t, ib.Ready(ctx), context.DeadlineExceeded)
	})

	// SQLite has a setting for how long a connection waits, which Ready changes for a moment.
	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "leaves connections as they were when its context ends", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)
		db.SetMaxOpenConns(1)

		want, start := db.Int(t, "PRAGMA busy_timeout"), time.Now()
		require.OK(t, ib.Ready(ctx))

		takes := time.Since(start)

		for n := range 100 {
			ctx, cancel := context.WithTimeout(ctx, takes*time.Duration(n)/100)
			_ = ib.Ready(ctx)

			cancel()
			require.Equal(t, "busy_timeout", db.Int(t, "PRAGMA busy_timeout"), want)
		}
	})

	t.Run("returns an error if there is no server", func(t *testing.T) {
		t.Parallel()

		db, err := sql.Open("postgres", "postgres://127.0.0.1:1/nowhere?sslmode=disable")
		require.OK(t, err)
		defer db.Close()

		ib, err := inbox.New(db, inbox.Postgres)
		require.OK(t, err)
		require.ErrorNames(t, ib.Ready(ctx), "not ready", "refused")
	})
}
