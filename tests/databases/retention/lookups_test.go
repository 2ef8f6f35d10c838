package retention_test

import (
	"database/sql"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The table of outputs is nearly empty most of the time, so its statistics know neither the rows without a stamp nor
// the backlog of a broker's outage.
func TestLookupsOfOutputs(t *testing.T) {
	t.Parallel()

	const page, mostRead = 5, 100

	engines := []testdb.Engine{testdb.PGX, testdb.MySQL}

	for state, isAnalyzed := range map[string]bool{"without statistics": false, "with outdated statistics": true} {
		testdb.ForEach(t, engines, "read few rows "+state, func(t *testing.T, db *testdb.DB) {
			var (
				ids  = []string{"e1", "e2", "e3", "e4", "e5"}
				row  = store.Outputs{Encoded: []byte("a"), Stamp: 1, Waits: true}
				o    = openOutputs(t, db, ids...)
				keys []identity.Key
				sent []store.OutputsID
			)

			for _, id := range ids {
				o.store(t, id, row)
				keys, sent = append(keys, keyOf(id)), append(sent, store.OutputsID{Key: keyOf(id), Stamp: row.Stamp})
			}

			db = db.Backend(t) // Vitess does not pass on the counters of a session
			freezeStatistics(t, db, isAnalyzed)
			addOutputs(t, db)

			ctx, s, middle := t.Context(), db.Store(t), db.WaitingOutputs(t)[500].Position()

			require.OK(t, s.Write(ctx, func(tx *store.Tx) error {
				total := rowsRead(t, db, tx)
				check := func(statement string, err error) {
					require.OK(t, err)

					read := rowsRead(t, db, tx) - total
					if total += read; read == 0 || read > mostRead {
						t.Errorf("%s has read %d rows and index entries, want 1 to %d", statement, read, mostRead)
					}
				}

				_, err := s.Ledger.WaitingOutputs(ctx, tx, store.Position{}, page)
				check("the first page", err)
				_, err = s.Ledger.WaitingOutputs(ctx, tx, middle, page)
				check("a later page", err)
				_, err = s.Ledger.FindWaitingOutputs(ctx, tx, keys)
				check("finding", err)
				_, err = s.Upkeep.Purge(ctx, tx, keys, store.Time(time.Now().Add(time.Hour).UnixMicro()), store.WithSteps)
				check("purging", err)
				check("noting an error", s.Ledger.SetOutputsError(ctx, tx, store.OutputsID{Key: keys[0]}, "down"))
				check("replacing", s.Ledger.ReplaceOutputs(ctx, tx, keys[0], row, "down"))
				check("deleting", s.Ledger.DeleteOutputs(ctx, tx, sent))

				return nil
			}))
		})
	}
}

func freezeStatistics(t *testing.T, db *testdb.DB, isAnalyzed bool) {
	t.Helper()

	freeze, analyze := " SET (autovacuum_enabled = false)", "ANALYZE "
	if db.Engine.Dialect == inbox.MySQL {
		freeze, analyze = " STATS_AUTO_RECALC = 0", "ANALYZE TABLE "
	}

	for _, table := range []string{db.Table("inbox"), db.Table("inbox_outputs")} {
		alter := "ALTER TABLE " + table + freeze
		if db.Engine.Dialect == inbox.MySQL && table == db.Table("inbox") {
			// MySQL 8.0.19 rejects the column's default unless the statement repeats it, as migration 8 does.
			alter += ", MODIFY received_at DATETIME(6) NOT NULL DEFAULT (UTC_TIMESTAMP(6))"
		}

		if db.Exec(t, alter); isAnalyzed {
			db.Exec(t, analyze+table)
		}
	}
}

// addOutputs adds 2,000 events. The outputs of every second event wait, and the other outputs have no stamp.
func addOutputs(t *testing.T, db *testdb.DB) {
	t.Helper()

	key, since := "md5(n::text)::uuid", "now() + event_id::int * interval '1 s'"
	if db.Engine.Dialect == inbox.MySQL {
		key, since = "UNHEX(LEFT(SHA2(n, 256), 32))", "UTC_TIMESTAMP(6) + INTERVAL event_id SECOND"
	}

	db.Exec(t, "INSERT INTO "+db.Table("inbox")+` ("key", processed_at, consumer, source, event_id, event_type)
		WITH RECURSIVE r (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM r WHERE i < 49)
		SELECT `+key+`, CURRENT_TIMESTAMP, 'other', CONCAT(n % 2), CONCAT(n), ''
		FROM (SELECT 50 * a.i + b.i AS n FROM r AS a, r AS b WHERE a.i < 40) AS numbers`)
	db.Exec(t, "INSERT INTO "+db.Table("inbox_outputs")+` ("key", messages, stamp, waits_since)
		SELECT "key", '', CASE source WHEN '1' THEN 1 END, CASE source WHEN '1' THEN `+since+` END
		FROM `+db.Table("inbox")+` WHERE consumer = 'other'`)
}

// rowsRead returns a counter of the rows and index entries that the transaction's session has read.
func rowsRead(t *testing.T, db *testdb.DB, tx *store.Tx) (total int) {
	t.Helper()

	counters := `SELECT relname, pg_stat_get_xact_tuples_returned(oid) FROM pg_class WHERE relnamespace = '{schema}'::regnamespace`
	if db.Engine.Dialect == inbox.MySQL {
		counters = `SHOW SESSION STATUS WHERE Variable_name IN ('Handler_read_key', 'Handler_read_next', 'Handler_read_prev', 'Handler_read_rnd_next')`
	}

	require.OK(t, tx.Each(t.Context(), func(rows *sql.Rows) error {
		var (
			name string
			read int
		)

		err := rows.Scan(&name, &read)
		total += read

		return err
	}, counters))

	return total
}
