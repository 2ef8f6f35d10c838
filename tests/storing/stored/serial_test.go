package stored_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// On PostgreSQL, most fetches skip the older part of the queue, and a message's place is the start of its transaction.
func TestNoMessageOvertakesAMessageThatWasSlowToStore(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "with one call at a time", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Poll = time.Hour })

		p := start(t, db.New(t), inbox.WithConcurrency(1))
		payloads, hold := db.Table("inbox_payloads"), db.Table("hold")

		db.Exec(t, "CREATE TABLE "+hold+" (n int)")
		createTrigger(t, db, "slow", "TRIGGER %s AFTER INSERT ON "+payloads+" FOR EACH ROW",
			"PERFORM pg_advisory_xact_lock(44, TG_RELID::int); WHILE EXISTS (SELECT FROM "+hold+") LOOP PERFORM pg_sleep(0.01); END LOOP;")

		awaitStoring := func(age string) {
			require.Eventually(t, "the store has lasted "+age, func() bool {
				return db.Int(t, `SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
					WHERE classid = 44 AND objid = $1::regclass AND xact_start < now() - $2::text::interval`, payloads, age) > 0
			})
		}

		p.store(t, "e1", "e2")
		first, slow := p.next(t), delivery("e3")

		db.Exec(t, "INSERT INTO "+hold+" VALUES (1)")
		p.send(t, orders, slow)
		awaitStoring("1.1 s")

		first.Ack()
		p.requireDispatched(t, "e2")
		awaitStoring("1.5 s") // meanwhile, fetches find nothing

		db.Exec(t, "DELETE FROM "+hold)
		requireAcked(t, slow)
		p.store(t, "e4")
		p.requireDispatched(t, "e3", "e4")
	})
}

// A broker delivers many messages at once if it has many partitions.
func TestABurstKeepsItsOrder(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "with one call at a time", func(t *testing.T, db *testdb.DB) {
		p, ids := start(t, db.New(t), inbox.WithConcurrency(1)), numbered("e", 300)

		p.send(t, orders, deliveries(ids...)...)
		p.requireDispatched(t, ids...)
	})
}
