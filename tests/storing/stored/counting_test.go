package stored_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCounting(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "reads no more than its limit, even with many messages and dead letters before a vacuum", func(
		t *testing.T, db *testdb.DB,
	) {
		const (
			unprocessed = 100_000
			dead        = 50_000
			limit       = 25_000        // messages of each kind
			mostRead    = 3*limit + 100 // rows and index entries, for two kinds that exceed the limit
		)

		require.OK(t, db.New(t).Migrate(t.Context()))
		db.Exec(t, "ALTER TABLE "+db.Table("inbox_payloads")+" SET (autovacuum_enabled = off)")
		fill(t, db, billing, 1, unprocessed, "now(), 0, NULL")
		fill(t, db, billing, unprocessed+1, unprocessed+dead, "NULL, 3, now()")
		fill(t, db, "archive", 1, 3, "now() + interval '1 hour', 1, NULL")

		before := readFrom(t, db)
		pool := another(t, db)

		stats := statsOf(t, pool.New(t))
		require.OK(t, pool.Close())
		require.Equal(t, "number of consumers", len(stats.Consumers), 2)

		archive, billed := stats.Consumers[0], stats.Consumers[1]
		require.Equal(t, "waiting", archive.Waiting, 3)
		require.Equal(t, "bound of what waits", archive.AtLeast, false)
		require.Equal(t, "bound of what is due", billed.AtLeast, true)

		for name, n := range map[string]int64{"received": billed.Received, "dead": billed.Dead} {
			if n < limit/2 || n > limit {
				t.Errorf("%d %s were counted, not some %d", n, name, limit/2)
			}
		}

		require.Eventually(t, "what was read is counted", func() bool { return readFrom(t, db)-before >= limit })

		if read := readFrom(t, db) - before; read > mostRead {
			t.Errorf("%d rows and index entries were read, more than %d", read, mostRead)
		}
	})
}

// fill stores messages of a consumer. state has the values of due_at, attempts and dead_at.
func fill(t testing.TB, db *testdb.DB, consumer string, from, to int, state string) {
	t.Helper()
	db.Exec(t, "INSERT INTO "+db.Inbox()+` (key, consumer, source, event_id, event_type)
		SELECT (lpad(to_hex(i), 12, '0') || left(md5($1 || i), 20))::uuid, $1, '', i, '' FROM generate_series($2::int, $3::int) AS i`, consumer, from, to)
	db.Exec(t, "INSERT INTO "+db.Table("inbox_payloads")+` (key, queue, due_at, attempts, dead_at, message)
		SELECT (lpad(to_hex(i), 12, '0') || left(md5($1 || i), 20))::uuid, md5($1)::uuid, `+state+`, ''
		FROM generate_series($2::int, $3::int) AS i`, consumer, from, to)
}
