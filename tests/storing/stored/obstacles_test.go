package stored_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// holdStores makes transactions that store events wait: on PostgreSQL in their COMMIT, on SQLite for the lock of the
// only writer. awaitHeld returns when one is waiting.
func holdStores(t testing.TB, db *testdb.DB) (awaitHeld, release func()) {
	t.Helper()

	db = db.Backend(t)
	ctx := context.Background()
	conn, err := another(t, db).Conn(ctx)
	require.OK(t, err)
	t.Cleanup(func() { conn.Close() })

	exec := func(query string) {
		t.Helper()

		_, err := conn.ExecContext(ctx, query)
		require.OK(t, err)
	}

	if db.Engine.Dialect == inbox.SQLite {
		exec("BEGIN IMMEDIATE")

		return func() {
			require.Eventually(t, "a transaction waits for the lock", func() bool { return db.Stats().InUse > 0 })
		}, func() { exec("COMMIT") }
	}

	lock := rand.Int32()

	if db.Engine.Dialect == inbox.MySQL { // which has no triggers for the COMMIT
		exec(fmt.Sprintf("DO GET_LOCK('hold %d', 0)", lock))
		db.Exec(t, fmt.Sprintf("CREATE TRIGGER %s AFTER INSERT ON %s FOR EACH ROW "+
			"SET @held = GET_LOCK('waiting %[3]d', 0) + GET_LOCK('hold %[3]d', 60) + RELEASE_LOCK('hold %[3]d')",
			db.Table("hold"), db.Table("inbox"), lock))

		return func() {
			require.Eventually(t, "a transaction waits for the lock", func() bool {
				return db.Int(t, fmt.Sprintf("SELECT IS_FREE_LOCK('waiting %d')", lock)) == 0
			})
		}, func() { exec(fmt.Sprintf("DO RELEASE_LOCK('hold %d')", lock)) }
	}

	exec(fmt.Sprintf("SELECT pg_advisory_lock(42, %d)", lock))
	createTrigger(t, db, "hold", "CONSTRAINT TRIGGER %s AFTER INSERT ON "+db.Table("inbox")+" DEFERRABLE INITIALLY DEFERRED FOR EACH ROW",
		fmt.Sprintf("PERFORM pg_advisory_xact_lock_shared(42, %d);", lock))

	return func() {
		require.Eventually(t, "a COMMIT waits for the lock", func() bool {
			return db.Int(t, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND classid = 42 AND objid = $1 AND NOT granted",
				lock) > 0
		})
	}, func() { exec(fmt.Sprintf("SELECT pg_advisory_unlock(42, %d)", lock)) }
}

// createTrigger creates a trigger on PostgreSQL. declaration is everything before EXECUTE, and body has the statements
// of its function.
func createTrigger(t testing.TB, db *testdb.DB, name, declaration, body string) {
	t.Helper()

	function := db.Table(name + "_function")
	db.Exec(t, "CREATE FUNCTION "+function+"() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN "+body+" RETURN NEW; END $$")
	db.Exec(t, fmt.Sprintf("CREATE "+declaration, name)+" EXECUTE FUNCTION "+function+"()")
}

// failCommits makes the COMMIT fail for transactions that store events, if they use the returned pool.
func failCommits(t testing.TB, db *testdb.DB) (failing *testdb.DB, stop func()) {
	t.Helper()

	if db.Engine.Dialect == inbox.SQLite {
		strict := *db
		strict.DSN += "&_pragma=foreign_keys(1)"
		db.Exec(t, "CREATE TABLE parents (id INTEGER PRIMARY KEY)")
		db.Exec(t, "CREATE TABLE orphans (id INTEGER REFERENCES parents (id) DEFERRABLE INITIALLY DEFERRED)")
		db.Exec(t, "CREATE TRIGGER fail AFTER INSERT ON inbox BEGIN INSERT INTO orphans VALUES (1); END")

		return another(t, &strict), func() { db.Exec(t, "DROP TRIGGER fail") }
	}

	if db.Engine.Dialect == inbox.MySQL {
		backend := db.Backend(t)
		backend.Exec(t, "CREATE TRIGGER fail AFTER INSERT ON inbox FOR EACH ROW "+ // the inbox's probe succeeds, or this would be an outage
			"IF NEW.consumer <> 'inbox' THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'commit refused'; END IF")

		return db, func() { backend.Exec(t, "DROP TRIGGER fail") }
	}

	createTrigger(t, db, "fail", "CONSTRAINT TRIGGER %s AFTER INSERT ON "+db.Table("inbox")+" DEFERRABLE INITIALLY DEFERRED FOR EACH ROW",
		"RAISE EXCEPTION 'commit refused';")

	return db, func() { db.Exec(t, "DROP TRIGGER fail ON "+db.Table("inbox")) }
}

// refuse makes the database refuse an INSERT or UPDATE of rows that meet a condition on OLD and NEW.
func refuse(t testing.TB, db *testdb.DB, action, table, condition string) (stop func()) {
	t.Helper()

	db = db.Backend(t)
	before := " BEFORE " + action + " ON " + db.Table(table) + " FOR EACH ROW"

	switch db.Engine.Dialect {
	case inbox.SQLite:
		db.Exec(t, "CREATE TRIGGER refuse BEFORE "+action+" ON "+table+" WHEN "+condition+" BEGIN SELECT RAISE(ABORT, 'refused by a trigger'); END")

		return func() { db.Exec(t, "DROP TRIGGER refuse") }
	case inbox.MySQL:
		db.Exec(t, "CREATE TRIGGER "+db.Table("refuse")+before+" IF "+condition+" THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'refused by a trigger'; END IF")

		return func() { db.Exec(t, "DROP TRIGGER "+db.Table("refuse")) }
	default:
		createTrigger(t, db, "refuse", "TRIGGER %s"+before, "IF "+condition+" THEN RAISE EXCEPTION 'refused by a trigger'; END IF;")

		return func() { db.Exec(t, "DROP TRIGGER refuse ON "+db.Table(table)) }
	}
}
