package conformance_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMigrations(t *testing.T) {
	t.Parallel()

	ctx := context.Background()

	testdb.ForEach(t, testdb.All, "returns what Migrate would do, and changes nothing", func(t *testing.T, db *testdb.DB) {
		ib := newBare(t, db)
		before, err := ib.Migrations(ctx)
		require.OK(t, err)
		require.Equal(t, "applied", before.Applied, 0)
		require.Equal(t, "pending names the ledger", strings.Contains(strings.ReplaceAll(before.Pending, "`", `"`), `"`+db.Schema+`"."inbox"`), true)
		require.Equal(t, "tables", len(tables(t, db)), 0)

		for statement := range strings.SplitSeq(strings.TrimSpace(before.Pending), ";\n\n") {
			db.Exec(t, statement)
		}

		after, err := ib.Migrations(ctx)
		require.OK(t, err)
		require.Equal(t, "after what was pending", after, inbox.Migrations{Applied: before.Known, Known: before.Known})
		require.OK(t, ib.Ready(ctx))
	})

	testdb.ForEach(t, testdb.All, "tell which other inboxes the database has, where there are no tables", func(t *testing.T, db *testdb.DB) {
		other, name := db.Schema+".other", db.Schema+".other"
		if db.Engine.Dialect != inbox.Postgres {
			name = "other"
		}

		require.OK(t, newBare(t, db, inbox.WithTable(other)).Migrate(ctx))

		m, err := newBare(t, db).Migrations(ctx)
		require.OK(t, err)
		require.Equal(t, "others have "+name, slices.Contains(m.Others, name), true)

		logger := watermill.NewCaptureLogger() // perhaps its name is a mistake
		ib := newBare(t, db, inbox.WithLogger(logger))
		require.OK(t, ib.Migrate(ctx))
		require.OK(t, ib.Migrate(ctx))

		told := logger.Captured()[watermill.InfoLogLevel]
		require.Equal(t, "lines", len(told), 1)
		require.Equal(t, "which name it", strings.Contains(told[0].Fields["inboxes"].(string), name), true)
	})

	testdb.ForEach(t, testdb.All, "says if tables are newer, which this version can use", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)
		db.Exec(t, "INSERT INTO "+db.Table("inbox_migrations")+" (version) VALUES (1000)")

		m, err := ib.Migrations(ctx)
		require.OK(t, err)
		require.Equal(t, "applied", m.Applied, 1000)
		require.Equal(t, "pending", m.Pending, "")
		require.OK(t, ib.Migrate(ctx))
		requireWorks(t, db, ib, "e1")
	})

	testdb.ForEach(t, testdb.All, "says how old the tables are, even if one is missing", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)
		db.Exec(t, "DROP TABLE "+db.Table("inbox_upkeep"))

		m, err := ib.Migrations(ctx)
		require.OK(t, err)
		require.Equal(t, "applied", m.Applied, m.Known)
		require.Equal(t, "pending makes it", strings.Contains(m.Pending, "inbox_upkeep"), true)
	})
}
