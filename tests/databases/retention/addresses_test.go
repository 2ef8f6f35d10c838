package retention_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// PostgreSQL purges keys without a time by the addresses of their rows.
func TestPurgeByAddress(t *testing.T) {
	t.Parallel()

	pq, pgx := []testdb.Engine{testdb.PQ}, []testdb.Engine{testdb.PGX}
	daily := inbox.WithPartitioning(24 * time.Hour)

	for layout, opts := range map[string][]inbox.Option{"one table": nil, "partitions": {daily}} {
		testdb.ForEach(t, pgx, "reads no primary key and locks no period in "+layout, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db, opts...)

			// The statistics know only keys with a time.
			s.Exec(t, "INSERT INTO "+s.Table("inbox")+` (key, processed_at, consumer, source, event_id, event_type)
				SELECT lpad(to_hex(n), 32, '0')::uuid, now(), '', '', '', '' FROM generate_series(1, 200) AS n`)
			s.Exec(t, "ANALYZE "+s.Table("inbox"))
			fill(t, s, 100)

			// Only the purge's own session has current counters.
			entries := `(SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
				WHERE relnamespace = TG_TABLE_SCHEMA::regnamespace AND relname LIKE '%pkey')`
			periods := `(SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND relation::regclass::text ~ '_p_\d')`

			s.Exec(t, "CREATE TABLE "+s.Table("used")+" (entries bigint, periods bigint)")
			s.onDelete(t, "BEFORE", "INSERT INTO "+s.Table("used")+" VALUES (-"+entries+", 0)")
			s.onDelete(t, "AFTER", "INSERT INTO "+s.Table("used")+" VALUES ("+entries+", "+periods+")")

			s.requirePurged(t, 100)
			require.Equal(t, "entries of primary keys", s.Int(t, "SELECT sum(entries) FROM "+s.Table("used")), 0)
			require.Equal(t, "locked periods", s.Int(t, "SELECT sum(periods) FROM "+s.Table("used")), 0)
		})

		testdb.ForEach(t, pq, "leaves rows that are in use or change meanwhile in "+layout, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db, opts...)
			ledger := s.Table("inbox")

			fixture.NewInvoicing(t, s.Inbox).LeaveUnsent(t, "waiting")
			s.process(t, "free", "stored", "locked", "moved", "renewed")
			s.makeOld(t, 2*time.Hour)
			s.Exec(t, "INSERT INTO "+s.Table("inbox_steps")+" (key, step, result) SELECT key, '', '' FROM "+ledger)
			s.Exec(t, "INSERT INTO "+s.Table("inbox_payloads")+" (key, queue, attempts, message) SELECT key, key, 1, '' FROM "+
				ledger+" WHERE event_id = 'stored'")

			// The purge takes its snapshot, and then waits until the rows have changed.
			gate := "pg_advisory_xact_lock(hashtext('" + db.Schema + "'))"
			s.onDelete(t, "BEFORE", "SET LOCAL lock_timeout = 0; PERFORM "+gate)

			lock := s.Hold(t, "SELECT FROM "+ledger+" WHERE event_id = 'locked' FOR UPDATE")
			change := s.Hold(t, fmt.Sprintf(`SELECT %s;
				UPDATE %[2]s SET event_type = 'other' WHERE event_id = 'moved';
				UPDATE %[2]s SET processed_at = now() WHERE event_id = 'renewed'`, gate, ledger))
			purged := running.Go(func() error {
				_, err := s.Inbox.Purge(t.Context(), time.Hour)

				return err
			})

			db.AwaitLock(t, "%"+db.Schema+"%")
			require.OK(t, change.Commit())
			require.OK(t, require.Await(t, "the purge", purged))
			s.requireWholeEvents(t, "locked", "moved", "renewed", "stored", "waiting")

			require.OK(t, lock.Commit())
			s.requirePurged(t, 2)
			s.requireWholeEvents(t, "renewed", "stored", "waiting")
		})
	}

	testdb.ForEach(t, pq, "leaves a row at the same address of another partition", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, daily)

		// Keys without a time are spread over this partition and the default partition.
		s.Exec(t, fmt.Sprintf(`CREATE TABLE %[2]s PARTITION OF %[1]s
				FOR VALUES FROM ('80000000-0000-0000-0000-000000000000') TO ('f0000000-0000-0000-0000-000000000000');
			INSERT INTO %[1]s (key, processed_at, consumer, source, event_id, event_type) VALUES (repeat('8', 32)::uuid, now(), '', '', 'young', '')`,
			s.Table("inbox"), s.Table("inbox_p_untimed")))
		fill(t, s, 1)
		require.Equal(t, "rows at the first address", s.Int(t, "SELECT count(*) FROM "+s.Table("inbox")+" WHERE ctid = '(0,1)'"), 2)

		s.requirePurged(t, 1)
		s.requireRows(t, "inbox_p_untimed", 1)
	})

	testdb.ForEach(t, pq, "is not used with an archive, which must get every deleted row", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithArchive(func(ctx context.Context, _ []inbox.Entry) error {
			_, err := db.ExecContext(ctx, "UPDATE "+db.Table("inbox")+" SET processed_at = '2001-01-01' WHERE event_id = 'late'")

			return err
		}))
		fill(t, s, 1)
		s.process(t, "late")

		s.requirePurged(t, 1)
		require.Equal(t, "unarchived rows", s.Int(t, "SELECT count(*) FROM "+s.Table("inbox")+" WHERE event_id = 'late'"), 1)
	})
}

// onDelete runs PL/pgSQL before or after each statement that deletes from the ledger.
func (s *service) onDelete(t *testing.T, when, body string) {
	t.Helper()
	s.Exec(t, fmt.Sprintf(`CREATE FUNCTION %[1]s() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN %[2]s; RETURN NULL; END $$;
		CREATE TRIGGER on_%[3]s %[3]s DELETE ON %[4]s EXECUTE FUNCTION %[1]s()`, s.Table("on_"+when), body, when, s.Table("inbox")))
}

func (s *service) requirePurged(t *testing.T, want int64) {
	t.Helper()

	rows, err := s.Inbox.Purge(t.Context(), time.Hour)
	require.OK(t, err)
	require.Equal(t, "purged", rows, want)
}

// requireWholeEvents requires that exactly these events have a record, outputs and a step.
func (s *service) requireWholeEvents(t *testing.T, ids ...string) {
	t.Helper()

	for _, table := range []string{"inbox", "inbox_outputs", "inbox_steps"} {
		s.requireRows(t, table, len(ids))

		rowsOfEvent := "SELECT count(*) FROM " + s.Table(table) + " JOIN " + s.Table("inbox") + " AS l USING (key) WHERE l.event_id = $1"
		for _, id := range ids {
			require.Equal(t, id+" in "+table, s.Int(t, rowsOfEvent, id), 1)
		}
	}
}
