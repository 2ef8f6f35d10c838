package upgrades_test

import (
	"fmt"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestConversion(t *testing.T) {
	t.Parallel()

	ids, postgres := []string{"order-1", numericID}, []testdb.Engine{testdb.PQ}

	testdb.ForEach(t, postgres, "can be run again after SIGKILL", func(t *testing.T, db *testdb.DB) {
		outputs := seed(t, "035669b", db, ids)
		before := describeSchema(t, db)

		// The trigger stops the conversion at the keys, its last step.
		db.Exec(t, fmt.Sprintf(`CREATE FUNCTION %[1]s.pause() RETURNS trigger LANGUAGE plpgsql
			AS 'BEGIN LOCK TABLE %[1]s.effects IN ROW SHARE MODE; RETURN NULL; END';
			CREATE TRIGGER pause BEFORE UPDATE ON %[1]s.inbox_outputs EXECUTE FUNCTION %[1]s.pause()`, db.Schema))
		lock := db.Hold(t, "LOCK TABLE "+db.Table("effects")+" IN EXCLUSIVE MODE")

		converting := launchService(t, current, db)
		db.AwaitLock(t, "%UPDATE "+db.Table("inbox_outputs")+"%")
		converting.Kill()
		require.OK(t, lock.Rollback())
		require.Equal(t, "schema", describeSchema(t, db), before)
		requireUpgraded(t, db, ids, outputs)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "can be run again after an error", func(t *testing.T, db *testdb.DB) {
		outputs := seed(t, "035669b", db, ids)
		before := describeSchema(t, db)

		db.Exec(t, "CREATE TRIGGER fault BEFORE UPDATE ON inbox BEGIN SELECT RAISE(ABORT, 'injected fault'); END")
		require.ErrorNames(t, db.NewUnmigrated(t).Migrate(t.Context()), "injected fault")
		require.Equal(t, "schema", describeSchema(t, db), before)
		db.Exec(t, "DROP TRIGGER fault")
		requireUpgraded(t, db, ids, outputs)
	})

	testdb.ForEach(t, postgres, "abandons an interrupted Repartition", func(t *testing.T, db *testdb.DB) {
		outputs := seed(t, "035669b", db, ids)
		lock := lockLikeADump(t, db, "inbox") // prevents the exchange of the tables

		old := launchService(t, "035669b", db, "-failing", "-repartition")
		require.Eventually(t, "the copy of the ledger", func() bool { return db.Int(t, "SELECT count(to_regclass($1))", db.Table("inbox_p_new")) == 1 })
		old.Kill()
		require.OK(t, lock.Rollback())
		requireUpgraded(t, db, ids, outputs, "-partitioned")
	})

	testdb.ForEach(t, postgres, "keeps the service's role working", func(t *testing.T, db *testdb.DB) {
		outputs := seed(t, "ba85ce9", db, ids)

		role := db.Schema + "_service"
		db.Exec(t, fmt.Sprintf(`CREATE ROLE %[1]s LOGIN; GRANT USAGE ON SCHEMA %[2]s TO %[1]s;
			GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA %[2]s TO %[1]s`, role, db.Schema))
		t.Cleanup(func() { db.Exec(t, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
		db.New(t)

		requireUpgraded(t, db.AsRole(t, role), ids, outputs)
	})

	testdb.ForEach(t, legacyEngines, "is refused by the exported SQL, and done once by concurrent callers", func(t *testing.T, db *testdb.DB) {
		outputs := seed(t, "035669b", db, ids)
		before := describeSchema(t, db)

		ddl, err := inbox.Schema(db.Engine.Dialect, inbox.WithTable(db.Inbox()))
		require.OK(t, err)
		_, err = db.ExecContext(t.Context(), ddl)
		require.ErrorNames(t, err, "legacy format", "inbox migrate")
		require.Equal(t, "schema", describeSchema(t, db), before)

		callers := make([]*inbox.Inbox, 4)
		for i := range callers {
			callers[i] = db.NewUnmigrated(t)
		}

		require.OK(t, running.Concurrently(len(callers), func(i int) error { return callers[i].Migrate(t.Context()) }))
		requireUpgraded(t, db, ids, outputs)
	})

	testdb.ForEach(t, legacyEngines, "refuses unknown and half-converted schemas", func(t *testing.T, db *testdb.DB) {
		outputs := seed(t, "035669b", db, ids)
		ib := db.NewUnmigrated(t)
		alter, migrations := "ALTER TABLE "+db.Table("inbox_payloads"), db.Table("inbox_migrations")

		for _, c := range []struct{ damage, repair, found string }{
			{alter + " RENAME lane TO ordering_key", alter + " RENAME ordering_key TO lane", "lacks the column lane"},
			{alter + " ADD ordering_key bigint", alter + " DROP ordering_key", "the newer column ordering_key"},
			{alter + " RENAME attempts TO tries", alter + " RENAME tries TO attempts", "lacks the columns attempts"},
			{"INSERT INTO " + migrations + " (version) VALUES (7)", "DELETE FROM " + migrations + " WHERE version > 6", "delete the versions above 6"},
		} {
			db.Exec(t, c.damage)
			before := describeSchema(t, db)

			for _, err := range []error{ib.Migrate(t.Context()), ib.Ready(t.Context())} {
				require.ErrorNames(t, err, "recorded version", "inbox_payloads", c.found, "then run inbox migrate")
			}

			require.Equal(t, "schema", describeSchema(t, db), before)
			db.Exec(t, c.repair)
		}

		requireUpgraded(t, db, ids, outputs)
	})
}
