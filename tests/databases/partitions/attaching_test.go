package partitions_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAFlatLedgerBecomesThePartitionByDefault(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, testdb.Postgres, "while consumers go on", withSmallPool(func(t *testing.T, db *testdb.DB) {
		load := startLoad(t, db, db.New(t, consumer), db.NewUnmigrated(t, consumer))
		db.New(t, partitioned)

		until := load.count() + 20
		require.Eventually(t, "events are handled", func() bool { return load.count() >= until })
		load.stopAndCheck(t)
	}))

	forOneDriver(t, "and forgets no event", func(t *testing.T, db *testdb.DB) {
		flat := db.New(t, consumer)
		events := []string{"untimed", eventAt(today().Add(-40 * day)), eventAt(today()), eventAt(today().Add(day))}
		deliverAll(t, flat, db, events...)

		ib := db.New(t, partitioned, consumer)
		require.Equal(t, "partitions", names(t, ib), []string{
			"inbox_p_" + hour(today().Add(2*day)), "inbox_p_" + hour(today().Add(3*day)), "inbox_p_default", // tomorrow has an event
		})

		deliverAll(t, ib, db, events...)
		deliverAll(t, flat, db, events...) // whose statements were prepared before
		db.RequireOnce(t, events...)
		require.OK(t, ib.Migrate(context.Background()))
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "in which a purge begins at the beginning, although other partitions are empty", func(t *testing.T, db *testdb.DB) {
		deliverAll(t, db.New(t, consumer), db, eventAt(today().Add(-40*day)))
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = processed_at - interval '40 days'")

		var shares []float64

		ib := db.New(t, partitioned, inbox.WithHooks(inbox.Hooks{Purging: func(_ int64, read float64) { shares = append(shares, read) }}))
		rows, err := ib.Purge(t.Context(), 10*day)
		require.OK(t, err)
		require.Equal(t, "rows", rows, 1)
		require.Equal(t, "the largest share that was read", slices.Max(shares), 0.0)
	})

	forOneDriver(t, "keeps the privileges of roles, and stays in its publications", func(t *testing.T, db *testdb.DB) {
		db.New(t)
		db.Exec(t, "GRANT SELECT ON "+db.Table("inbox")+" TO PUBLIC")
		db.Exec(t, "CREATE PUBLICATION "+db.Schema+" FOR TABLE "+db.Table("inbox"))
		t.Cleanup(func() { db.Exec(t, "DROP PUBLICATION "+db.Schema) })

		if db.Int(t, "SHOW server_version_num") < 130000 { // whose publications cannot have such a table
			ib := db.NewUnmigrated(t, partitioned)
			require.ErrorNames(t, ib.Migrate(context.Background()), "PUBLICATION", "partitioned table")

			return
		}

		db.New(t, partitioned)
		require.Equal(t, "grants", db.Int(t, `SELECT count(*) FROM information_schema.role_table_grants
			WHERE table_schema = $1 AND table_name = 'inbox' AND grantee = 'PUBLIC'`, db.Schema), 1)
		require.Equal(t, "published tables", db.Int(t, "SELECT count(DISTINCT tablename) FROM pg_publication_tables WHERE pubname = $1 AND tablename = 'inbox_p_default'", db.Schema), 1)
	})

	forOneDriver(t, "keeps the owner, and privileges on columns, beside policies in a closed schema", func(t *testing.T, db *testdb.DB) {
		db.New(t)

		owner, closed := db.Schema+"_owner", db.Schema+"_closed"
		db.Exec(t, fmt.Sprintf("CREATE ROLE %[1]s; CREATE SCHEMA %[2]s CREATE TABLE secret (); CREATE POLICY nobody ON %[2]s.secret", owner, closed))
		t.Cleanup(func() {
			db.Exec(t, fmt.Sprintf("DROP SCHEMA %s CASCADE; DROP OWNED BY %[2]s CASCADE; DROP ROLE %[2]s", closed, owner))
		})
		db.Exec(t, fmt.Sprintf("GRANT USAGE, CREATE ON SCHEMA %s TO %s", db.Schema, owner))

		for _, table := range []string{"inbox", "inbox_outputs", "inbox_payloads", "inbox_steps", "inbox_upkeep", "inbox_migrations"} {
			db.Exec(t, "ALTER TABLE "+db.Table(table)+" OWNER TO "+owner)
		}

		db.Exec(t, "GRANT UPDATE (processed_at) ON "+db.Table("inbox")+" TO PUBLIC")
		db.New(t, partitioned)
		require.Equal(t, "tables of others", db.Int(t, "SELECT count(*) FROM pg_tables WHERE tablename LIKE 'inbox%' AND schemaname = $1 AND tableowner <> $2", db.Schema, owner), 0)
		require.Equal(t, "grants", db.Int(t, `SELECT count(*) FROM information_schema.column_privileges
			WHERE table_schema = $1 AND table_name = 'inbox' AND column_name = 'processed_at' AND grantee = 'PUBLIC' AND privilege_type = 'UPDATE'`, db.Schema), 1)
	})

	// tern 130
	forOneDriver(t, "works beside a publication of all tables", func(t *testing.T, shared *testdb.DB) {
		db := shared.OpenApart(t) // since tables of other tests have no key
		db.EffectsTable(t)

		ib := db.New(t, consumer)
		db.Exec(t, "CREATE PUBLICATION everything FOR ALL TABLES")
		deliverAll(t, ib, db, "e1")
		deliverAll(t, db.New(t, partitioned, consumer), db, "e1", "e2")
		db.RequireOnce(t, "e1", "e2")
	})

	for name, statement := range map[string]string{
		"the view report":           "CREATE VIEW %[1]s.report AS SELECT event_id FROM %[1]s.inbox",
		"the foreign key of_orders": "CREATE TABLE %[1]s.orders (event uuid CONSTRAINT of_orders REFERENCES %[1]s.inbox)",
		"the trigger audit": `CREATE FUNCTION %[1]s.audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
			CREATE TRIGGER audit AFTER INSERT ON %[1]s.inbox FOR EACH ROW EXECUTE FUNCTION %[1]s.audit()`,
	} {
		forOneDriver(t, "is refused because of "+name+", which would not know new events", func(t *testing.T, db *testdb.DB) {
			db.New(t)
			db.Exec(t, fmt.Sprintf(statement, db.Schema))

			ib := db.NewUnmigrated(t, partitioned)
			kind, name, _ := strings.CutLast(name, " ")
			err := ib.Migrate(t.Context())
			require.ErrorNames(t, err, "WithPartitioning", kind, name)
			require.Equal(t, "it asks for what was just done", strings.Contains(err.Error(), "call ib.Migrate"), false)
			require.Equal(t, "partitions", names(t, ib), nil)
		})
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "leaves periods that begin soon to the default partition", func(t *testing.T, db *testdb.DB) {
		db.New(t)

		before := time.Now()
		partitions, err := db.New(t, inbox.WithPartitioning(time.Hour)).Partitions(t.Context())
		require.OK(t, err)
		require.Equal(t, "the first one begins in more than two hours", partitions[0].From.Sub(before) > 2*time.Hour, true)
		require.Equal(t, "number of partitions", len(partitions) > 40, true)
	})

	// PostgreSQL cancels an autovacuum that is in the way, but only after a second.
	for sentence, table := range map[string]string{
		"waits for a VACUUM of the table while events are handled":                  "inbox",
		"waits for a VACUUM of the default partition while events are handled, too": "inbox_p_default",
	} {
		forOneDriver(t, sentence, func(t *testing.T, db *testdb.DB) {
			ib := db.New(t, consumer)

			if table == "inbox_p_default" {
				db.New(t, partitioned)
				dropFrom(t, db, today().Add(2*day))
			}

			vacuum := db.Hold(t, "LOCK TABLE ONLY "+db.Table(table)+" IN SHARE UPDATE EXCLUSIVE MODE")

			other := db.NewUnmigrated(t, partitioned)

			migrated := running.Go(func() error { return other.Migrate(context.Background()) })

			// waiting returns for how long somebody has been waiting for the lock.
			waiting := func() time.Duration {
				return time.Microsecond * time.Duration(db.Int(t, `SELECT COALESCE(max((extract(epoch FROM clock_timestamp() - a.query_start) * 1000000)::bigint), 0)
					FROM pg_locks AS l JOIN pg_stat_activity AS a ON a.pid = l.pid WHERE NOT l.granted AND l.relation = $1::regclass`, db.Table(table)))
			}

			var events []string

			require.Eventually(t, "events are handled while one attempt to get the lock takes more than a second", func() bool {
				before := waiting()
				events = append(events, eventAt(time.Now()), fmt.Sprint("untimed-", len(events)))
				deliverAll(t, ib, db, events[len(events)-2:]...)

				return before > time.Second && waiting() > before
			})
			require.OK(t, vacuum.Rollback())
			require.OK(t, require.Await(t, "the migration", migrated))
			require.Equal(t, "has partitions", len(names(t, ib)) > 2, true)
			db.RequireOnce(t, events...)
		})
	}

	testdb.ForEach(t, testdb.Postgres, "waits for its lock in moments that block nobody for long", withSmallPool(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, consumer)

		tx := db.Hold(t, "SELECT FROM "+db.Table("inbox"))

		other := db.NewUnmigrated(t, partitioned)

		migrated := running.Go(func() error {
			err := other.Migrate(context.Background())
			for tries := 1; tries < 10 && err != nil; tries++ { // it gives up after some seconds, and deliveries may take longer
				err = other.Migrate(context.Background())
			}

			return err
		})

		deliverAll(t, ib, db, "e1", "e2", "e3")
		require.OK(t, tx.Rollback())
		require.OK(t, require.Await(t, "the migration", migrated))
		db.RequireOnce(t, "e1", "e2", "e3")
	}))
}
