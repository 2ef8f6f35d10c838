package conformance_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// newBare returns an inbox without migrating its tables.
func newBare(t testing.TB, db *testdb.DB, opts ...inbox.Option) *inbox.Inbox {
	t.Helper()

	return db.NewUnmigrated(t, append([]inbox.Option{fixture.Consumer(billing)}, opts...)...)
}

// requireWorks fails unless an event with outputs, and its duplicate, are handled correctly.
func requireWorks(t testing.TB, db *testdb.DB, ib *inbox.Inbox, id string) {
	t.Helper()

	w := returning(db, delivery("output of "+id))

	for range 3 {
		outputs := deliverOK(t, ib, w.handle, delivery(id))
		require.Equal(t, "outputs", running.UUIDs(outputs), []string{"output of " + id})
	}

	w.requireRuns(t, 1)
}

// tables returns the names of the inbox's tables and indexes.
func tables(t testing.TB, db *testdb.DB) []string {
	t.Helper()

	query := "SELECT c.relname FROM pg_class c WHERE c.relnamespace = $1::regnamespace AND c.relname <> 'effects' ORDER BY 1"

	switch db.Engine.Dialect {
	case inbox.SQLite:
		query = "SELECT name FROM sqlite_master WHERE name NOT LIKE 'sqlite_%' AND name <> 'effects' ORDER BY 1"
	case inbox.MySQL:
		query = "SELECT DISTINCT concat(table_name, ' ', index_name) FROM information_schema.statistics WHERE table_schema = $1 AND table_name <> 'effects' ORDER BY 1"
	}

	return db.Lines(t, strings.Replace(query, "$1", "'"+db.Schema+"'", 1))
}

// migrateTogether creates eight inboxes, and then migrates all of them at once.
func migrateTogether(t *testing.T, create func(i int) *inbox.Inbox) {
	t.Helper()

	var callers [8]*inbox.Inbox
	for i := range callers {
		callers[i] = create(i)
	}

	require.OK(t, running.Concurrently(len(callers), func(i int) error { return callers[i].Migrate(t.Context()) }))
}

func TestMigrate(t *testing.T) {
	t.Parallel()

	for name, opts := range map[string][]inbox.Option{"prepared": nil, "unprepared": {inbox.WithoutPreparedStatements()}} {
		testdb.ForEach(t, testdb.All, "missing tables are ErrNotMigrated until the same inbox migrates, "+name, func(t *testing.T, db *testdb.DB) {
			ib, w := newBare(t, db, opts...), newWorker(db)

			for range 2 {
				_, err := deliver(ib, w.handle, delivery("e1"))
				require.ErrorIs(t, err, inbox.ErrNotMigrated)
				require.ErrorNames(t, err, "Migrate")
			}

			w.requireRuns(t, 0)
			requireIdle(t, db)
			require.OK(t, ib.Migrate(t.Context()))
			requireWorks(t, db, ib, "e1")
		})

		testdb.ForEach(t, testdb.All, "tables of an older version are ErrNotMigrated and are brought up to date, "+name, func(t *testing.T, db *testdb.DB) {
			ib := newInbox(t, db, opts...)
			requireWorks(t, db, ib, "e0")

			// Version 1 had no outputs.
			db.Exec(t, "DROP TABLE "+db.Table("inbox_outputs"))
			db.Exec(t, "DELETE FROM "+db.Table("inbox_migrations")+" WHERE version > 1")

			outdated := newBare(t, db, opts...)
			db.SetMaxOpenConns(1) // the cause must be found on the same connection

			for _, id := range []string{"e0", "e1"} { // a duplicate, and a new event with outputs
				_, err := deliver(outdated, returning(db, delivery("o1")).handle, delivery(id))
				require.ErrorIs(t, err, inbox.ErrNotMigrated)
			}

			db.SetMaxOpenConns(0)
			require.OK(t, outdated.Migrate(t.Context()))
			requireWorks(t, db, outdated, "e1")
			requireRecorded(t, db, 2) // the old record is kept
		})
	}

	for _, dropped := range []string{"inbox", "inbox_outputs", "inbox_migrations"} {
		testdb.ForEach(t, testdb.All, "makes "+dropped+" again after it was dropped", func(t *testing.T, db *testdb.DB) {
			ib := newInbox(t, db)
			db.Exec(t, "DROP TABLE "+db.Table(dropped))
			require.OK(t, ib.Migrate(t.Context()))
			requireWorks(t, db, ib, "e1")
		})
	}

	testdb.ForEach(t, testdb.All, "restores fingerprints after they were dropped", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)

		switch db.Engine.Dialect {
		case inbox.SQLite:
			db.Exec(t, "DROP TABLE inbox_fingerprints")
		case inbox.MySQL: // 8.0.19 needs the default again
			db.Exec(t, "ALTER TABLE "+db.Table("inbox")+" DROP COLUMN fingerprint, MODIFY received_at DATETIME(6) NOT NULL DEFAULT (UTC_TIMESTAMP(6))")
		case inbox.Postgres:
			db.Exec(t, "ALTER TABLE "+db.Table("inbox")+" DROP COLUMN fingerprint")
		}

		require.ErrorIs(t, ib.Ready(t.Context()), inbox.ErrNotMigrated)
		require.OK(t, ib.Migrate(t.Context()))
		requireWorks(t, db, ib, "e1")
	})

	testdb.ForEach(t, testdb.All, "changes nothing the second time", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)
		requireWorks(t, db, ib, "e1")

		before := tables(t, db)

		for range 3 {
			require.OK(t, ib.Migrate(t.Context()))
			require.OK(t, newBare(t, db).Migrate(t.Context()))
		}

		require.Equal(t, "tables", tables(t, db), before)
		requireRecorded(t, db, 1)
		requireStoredOutputs(t, db, 1)
	})

	testdb.ForEach(t, testdb.All, "succeeds for eight callers at once", func(t *testing.T, db *testdb.DB) {
		migrateTogether(t, func(int) *inbox.Inbox { return newBare(t, db) })
		requireWorks(t, db, newBare(t, db), "e1")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "waits for another writer if there is something to do", func(t *testing.T, db *testdb.DB) {
		migrate := func() <-chan error { return running.Go(func() error { return newBare(t, db).Migrate(t.Context()) }) }

		writer := db.Hold(t, "CREATE TABLE other (n)")
		migrated := migrate()

		select {
		case err := <-migrated:
			t.Fatalf("it did not wait: %v", err)
		case <-time.After(2 * time.Second): // without waiting, it gives up in less
		}

		require.OK(t, writer.Commit())
		require.OK(t, require.Await(t, "the migration", migrated))

		writer = db.Hold(t, "INSERT INTO other VALUES (1)")

		require.OK(t, require.Await(t, "a migration that has nothing to do", migrate()))
		require.OK(t, writer.Commit())
	})

	testdb.ForEach(t, testdb.Postgres, "creates the schema, even with eight callers at once", func(t *testing.T, db *testdb.DB) {
		schema := db.Schema + "_New"
		t.Cleanup(func() { db.Exec(t, `DROP SCHEMA "`+schema+`" CASCADE`) })

		migrateTogether(t, func(i int) *inbox.Inbox { return newBare(t, db, inbox.WithTable(fmt.Sprintf("%s.Inbox%d", schema, i))) })

		ib := newBare(t, db, inbox.WithTable(schema+".Inbox0"))
		requireWorks(t, db, ib, "e1")
		require.Equal(t, "events", db.Int(t, `SELECT count(*) FROM "`+schema+`"."Inbox0"`), 1)
	})

	testdb.ForEach(t, testdb.Postgres, "needs no CREATE privilege if there is nothing to do", func(t *testing.T, db *testdb.DB) {
		newInbox(t, db)

		role := db.Schema + "_role"
		db.Exec(t, "CREATE ROLE "+role+" LOGIN")
		t.Cleanup(func() {
			db.Exec(t, "DROP OWNED BY "+role)
			db.Exec(t, "DROP ROLE "+role)
		})
		db.Exec(t, "GRANT USAGE ON SCHEMA "+db.Schema+" TO "+role)
		db.Exec(t, "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA "+db.Schema+" TO "+role)

		limited := db.AsRole(t, role)

		_, err := limited.ExecContext(t.Context(), "CREATE TABLE "+db.Table("forbidden")+" ()")
		require.Equal(t, "SQLSTATE of CREATE TABLE", sqlState(err), "42501")

		ib := newBare(t, limited)
		require.OK(t, ib.Migrate(t.Context()))
		requireWorks(t, limited, ib, "e1")

		err = newBare(t, limited, inbox.WithTable(db.Schema+".other")).Migrate(t.Context())
		require.Equal(t, "SQLSTATE when there is something to do", sqlState(err), "42501")
	})

	for name, columns := range map[string]string{
		"other columns": "id integer PRIMARY KEY, name text",
		"no key": `"key" text, ` + " received_at text, processed_at text, consumer text NOT NULL, source text NOT NULL, " +
			"event_id text NOT NULL, event_type text NOT NULL",
	} {
		testdb.ForEach(t, testdb.All, "refuses a table of that name that is not an inbox's, with "+name, func(t *testing.T, db *testdb.DB) {
			db.Exec(t, "CREATE TABLE "+db.Table("inbox")+" ("+columns+")")

			before := tables(t, db)

			ib := newBare(t, db)
			_, dryRun := ib.Migrations(t.Context())

			for _, err := range []error{dryRun, ib.Migrate(t.Context()), ib.Ready(t.Context())} {
				require.ErrorNames(t, err, "is not an inbox's", "WithTable")
				require.Equal(t, "advises to migrate", strings.Contains(err.Error(), "ib.Migrate"), false)
			}

			require.Equal(t, "tables", tables(t, db), before)
		})
	}

	testdb.ForEach(t, testdb.All, "stops when its context ends", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, newBare(t, db).Migrate(ctx), context.Canceled)
		require.Equal(t, "tables", len(tables(t, db)), 0)
	})
}

func TestSchema(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "creates the same tables as Migrate", func(t *testing.T, db *testdb.DB) {
		ddl, err := inbox.Schema(db.Engine.Dialect, inbox.WithTable(db.Inbox()))
		require.OK(t, err)

		if db.IsVitess() { // it has no conditional DDL, so the script has to be made for the keyspace
			m, err := newBare(t, db).Migrations(t.Context())
			require.OK(t, err)

			ddl = m.Pending
		} else {
			db.Exec(t, ddl) // it can be run twice
		}

		db.Exec(t, ddl)

		byHand := tables(t, db)
		ib := newBare(t, db)
		requireWorks(t, db, ib, "e1")
		require.OK(t, ib.Migrate(t.Context()))
		require.Equal(t, "tables", tables(t, db), byHand)
		requireWorks(t, db, ib, "e2")

		other := testdb.Open(t, db.Engine)
		newInbox(t, other)
		require.Equal(t, "tables", tables(t, other), byHand)
	})

	testdb.ForEach(t, testdb.Postgres, "creates the schema too", func(t *testing.T, db *testdb.DB) {
		table := db.Schema + "_new.inbox"
		t.Cleanup(func() { db.Exec(t, "DROP SCHEMA "+db.Schema+"_new CASCADE") })

		ddl, err := inbox.Schema(inbox.Postgres, inbox.WithTable(table))
		require.OK(t, err)
		db.Exec(t, ddl)
		requireWorks(t, db, newBare(t, db, inbox.WithTable(table)), "e1")
	})

	testdb.ForEach(t, testdb.Postgres, "an empty search_path does not matter", func(t *testing.T, db *testdb.DB) {
		pathless := testdb.Reopen(t, db.Engine, db.DSN+"&options=-c%20search_path%3D", db.Schema)

		var path string

		require.OK(t, pathless.QueryRowContext(t.Context(), "SHOW search_path").Scan(&path))
		require.Equal(t, "search_path", strings.Trim(path, `"`), "")

		ib := newBare(t, pathless)
		require.OK(t, ib.Migrate(t.Context()))
		requireWorks(t, pathless, ib, "e1")

		require.Equal(t, "known", forget(t, ib, inbox.Event{Consumer: billing, ID: "e1"}), true)
	})
}
