package conformance_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// allow runs the statements which Ready says that a role needs.
func allow(t *testing.T, owner *testdb.DB, ib *inbox.Inbox) {
	t.Helper()

	err := ib.Ready(t.Context())
	require.ErrorNames(t, err, "CREATE POLICY")

	_, statements, _ := strings.Cut(err.Error(), "run as their owner: ")
	owner.Exec(t, statements)
}

var errPart = errors.New("line is not valid")

// metabase 77562, odoo 71395
func TestPartsOfAHandlerThatFail(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, testdb.Postgres, "leave no lock behind, however many there are", func(t *testing.T, db *testdb.DB) {
		parts := 200 // one lock each would show
		if running.All() {
			parts = 20_000
		}

		locks := func(tx *sql.Tx) (n int) {
			require.OK(t, tx.QueryRowContext(context.Background(), "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()").Scan(&n))

			return n
		}

		deliverOK(t, newInbox(t, db), func(msg *message.Message) ([]*message.Message, error) {
			tx, _ := inbox.TxFromContext(msg.Context())
			part := func(err error) error {
				return inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
					_, failed := tx.Exec("INSERT INTO " + db.Table("effects") + " (event) VALUES ('part')")

					return errors.Join(failed, err)
				})
			}

			require.ErrorIs(t, part(errPart), errPart)

			before := locks(tx)

			for range parts {
				require.ErrorIs(t, part(errPart), errPart)
			}

			require.Equal(t, "locks", locks(tx), before)

			return nil, part(nil)
		}, delivery("e1"))
		require.Equal(t, "effects", db.Count(t, "effects"), 1)
	})
}

// soleur 3365
func TestTablesOnAHostThatServesThemToEverybody(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, testdb.Postgres, "with row-level security are only open to their owner, and to roles with a policy", func(t *testing.T, db *testdb.DB) {
		anon := db.Schema + "_anon"
		db.Exec(t, "CREATE ROLE "+anon+" LOGIN")
		t.Cleanup(func() { db.Exec(t, "DROP OWNED BY "+anon+"; DROP ROLE "+anon) })
		db.Exec(t, "GRANT USAGE ON SCHEMA "+db.Schema+" TO "+anon)
		db.Exec(t, "ALTER DEFAULT PRIVILEGES IN SCHEMA "+db.Schema+" GRANT ALL ON TABLES TO "+anon)

		requireWorks(t, db, newInbox(t, db, inbox.WithRowLevelSecurity()), "e1")
		requireWorks(t, db, newInbox(t, db, inbox.WithPartitioning(24*time.Hour)), "e2") // a conversion keeps it
		newInbox(t, db, inbox.WithPartitioning(24*time.Hour), inbox.WithRowLevelSecurity(), inbox.WithTable(db.Schema+".partitioned_from_the_beginning"))
		require.Equal(t, "tables without row security", db.Int(t, `SELECT count(*) FROM pg_class
			WHERE relnamespace = $1::regnamespace AND relkind IN ('r', 'p') AND NOT relrowsecurity AND relname <> 'effects'`, db.Schema), 0)

		db.Exec(t, "GRANT ALL ON "+db.Table("effects")+" TO "+anon)

		everybody := db.AsRole(t, anon)
		require.Equal(t, "rows for everybody", everybody.Int(t, "SELECT count(*) FROM "+db.Table("inbox")), 0)
		everybody.Exec(t, "DELETE FROM "+db.Table("inbox"))
		requireRecorded(t, db, 2)

		ib := newBare(t, everybody)
		allow(t, db, ib)
		require.OK(t, ib.Ready(t.Context()))
		requireWorks(t, everybody, ib, "e3")
	})
}

// Without one, a server that replicates all tables refuses updates and deletes. tern 130
func TestTablesHaveAPrimaryKey(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "all of them", func(t *testing.T, db *testdb.DB) {
		if newInbox(t, db); db.Engine == testdb.PQ {
			newInbox(t, db, inbox.WithPartitioning(24*time.Hour))
		}

		require.Equal(t, "tables without a primary key", db.Int(t, `SELECT count(*) FROM information_schema.tables
			WHERE table_schema = $1 AND table_name <> 'effects' AND table_name NOT IN (
				SELECT table_name FROM information_schema.table_constraints WHERE table_schema = $2 AND constraint_type = 'PRIMARY KEY')`,
			db.Schema, db.Schema), 0)
	})
}

// spicedb 2227
func TestMigrationsThatTakeLongerThanTheRoleMayWait(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, testdb.Postgres, "get done all the same", func(t *testing.T, db *testdb.DB) {
		hasty := db.Hasty(t)

		tx := db.Hold(t, "SELECT pg_advisory_xact_lock(6298859078355778429)") // as another migration does

		migrated := running.Go(func() error { return newBare(t, hasty).Migrate(context.Background()) })

		require.Eventually(t, "it has waited for longer", func() bool {
			return db.Int(t, `SELECT count(*) FROM pg_stat_activity AS a JOIN pg_locks AS l USING (pid)
				WHERE l.locktype = 'advisory' AND NOT l.granted AND now() - a.query_start > interval '2500 ms'`) > 0
		})
		require.OK(t, tx.Rollback())
		require.OK(t, require.Await(t, "the migration", migrated))
		requireWorks(t, db, newBare(t, db), "e1")
	})
}
