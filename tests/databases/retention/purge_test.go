package retention_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestPurge(t *testing.T) {
	t.Parallel()

	// Reported in Wolverine 1876, eventuate-tram-core 46
	testdb.ForEachDialect(t, "old events are removed with their outputs, whatever their ids look like, and new ones stay", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		old := everyKind(3)

		s.process(t, old...)
		s.makeOld(t, 2*time.Hour)
		s.process(t, "young")

		s.requirePurged(t, int64(len(old)))
		s.requireRows(t, "inbox", 1)
		s.requireRows(t, "inbox_outputs", 1)

		require.Equal(t, "rows that the hook was told of", s.purged.All(), []int64{int64(len(old))})

		s.process(t, old[1]) // a new event again
		require.Equal(t, "effects of an event that was forgotten", s.Effects(t)[old[1]], 2)
	}))

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "old events from the future are found behind thousands of young ones", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		insert := "INSERT INTO " + s.Table("inbox") + ` (key, processed_at, consumer, source, event_id, event_type)
			SELECT ('%012x' || lpad(to_hex(n), 20, '0'))::uuid, now() - interval '%d h', '', '', '', '' FROM generate_series(1, %d) AS n`
		s.Exec(t, fmt.Sprintf(insert, time.Now().Add(time.Minute).UnixMilli(), 0, 2500))
		s.Exec(t, fmt.Sprintf(insert, time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli(), 2, 1))

		s.requirePurged(t, 1)
	})

	testdb.ForEachDialect(t, "events that are not processed stay, and those whose outputs are not published", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.process(t, "unpublished", "unprocessed")
		s.makeOld(t, 2*time.Hour)
		s.Exec(t, "UPDATE "+s.Table("inbox")+" SET processed_at = NULL WHERE event_id = 'unprocessed'")

		key := inbox.KeyOf(inbox.Event{Consumer: billing, ID: "unpublished"})
		arg := any(key.String())
		if db.Engine.Dialect != inbox.Postgres {
			arg = key[:]
		}

		s.Exec(t, "INSERT INTO "+s.Table("inbox_payloads")+` ("key", queue, attempts, message) VALUES ($1, $2, 1, '')`, arg, arg)

		s.requirePurged(t, 0)
		s.requireRows(t, "inbox", 2)
		s.requireRows(t, "inbox_outputs", 2)
	}))

	// Reported in SlimMessageBus 375
	testdb.ForEachDialect(t, "old events are removed while consumers are always busy", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		fill(t, s, 500)

		var (
			consumers sync.WaitGroup
			purged    atomic.Bool
		)

		for consumer := range 2 {
			consumers.Go(func() {
				for n := 0; !purged.Load(); n++ {
					if _, err := s.deliver(fmt.Sprint(consumer, "-", n)); err != nil {
						t.Error(err)
					}
				}
			})
		}

		rows, err := s.Inbox.Purge(t.Context(), time.Hour)

		purged.Store(true)
		consumers.Wait()
		require.OK(t, err)
		require.Equal(t, "purged", rows, 500)
	}))

	// Reported in Wolverine 3116, NServiceBus.NHibernate 143, PerformanceMonitor 2386
	testdb.ForEach(t, testdb.All, "old events leave in small batches, and the next pass continues after one that was interrupted", func(t *testing.T, db *testdb.DB) {
		ctx, interrupt := context.WithCancel(t.Context())
		s := newService(t, db, inbox.WithHooks(inbox.Hooks{Purging: func(int64, float64) { interrupt() }}))
		fill(t, s, 2500)

		rows, err := s.Inbox.Purge(ctx, time.Hour)
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, "rows that are left", int64(s.Count(t, "inbox")), 2500-rows)

		if rows == 0 || rows > 2000 {
			t.Errorf("%d rows have left at once", rows)
		}

		_, err = s.Inbox.Purge(t.Context(), time.Hour)
		require.OK(t, err)
		s.requireRows(t, "inbox", 0)
	})

	testdb.ForEachDialect(t, "two purges at the same time remove each row once", withSmallPool(func(t *testing.T, db *testdb.DB) { // Reported in NServiceBus.Persistence.Sql 778, CAP 1809
		s := newService(t, db)
		fill(t, s, 4100)

		var rows [2]int64

		require.OK(t, running.Concurrently(len(rows), func(i int) (err error) {
			rows[i], err = s.Inbox.Purge(t.Context(), time.Hour)

			return err
		}))

		if rest := int64(s.Count(t, "inbox")); rows[0]+rows[1]+rest != 4100 {
			t.Errorf("purges removed %v rows, and %d are left, which should be 4100 together", rows, rest)
		}

		_, err := s.Inbox.Purge(t.Context(), time.Hour) // rows that the other purge had locked
		require.OK(t, err)
		s.requireRows(t, "inbox", 0)
	}))

	testdb.ForEachDialect(t, "missing tables are an error that says so", withSmallPool(func(t *testing.T, db *testdb.DB) {
		logged := fixture.NewLog()

		ib := db.NewUnmigrated(t, inbox.WithRetention(time.Hour), inbox.WithLogger(logged))

		_, err := ib.Purge(t.Context(), time.Hour)
		require.ErrorIs(t, err, inbox.ErrNotMigrated)
		require.Equal(t, "errors in the log", len(logged.Errors()), 0)
		require.ErrorIs(t, ib.Run(t.Context()), inbox.ErrNotMigrated)
		require.Equal(t, "errors in the log", len(logged.Errors()), 1) // since Run is for a goroutine

		_, err = ib.Purge(t.Context(), -time.Hour)
		require.ErrorNames(t, err, "-1h")

		_, err = ib.Purge(t.Context(), 30) // days, somebody thought
		require.ErrorNames(t, err, "30ns")
	}))

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "locked rows are skipped without waiting", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.process(t, "locked", "free")
		s.makeOld(t, 2*time.Hour)

		tx := db.Hold(t, "SELECT FROM "+s.Table("inbox")+" WHERE event_id = 'locked' FOR UPDATE")

		s.requirePurged(t, 1)
		require.OK(t, tx.Rollback())

		s.requirePurged(t, 1)
	})
}

// fill inserts rows of n events without a time in their ids, processed two hours ago.
func fill(t testing.TB, s *service, n int) {
	t.Helper()

	query := `INSERT INTO %s (key, consumer, source, event_id, event_type, processed_at)
		SELECT ('f' || substr(md5(i::text), 2))::uuid, '', '', i::text, '', now() - interval '2 hours' FROM generate_series(1, $1::int) AS i`

	switch s.Engine.Dialect {
	case inbox.SQLite:
		query = `INSERT INTO %s (key, consumer, source, event_id, event_type, processed_at)
			WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < $1)
			SELECT unhex('f' || substr(hex(randomblob(16)), 2)), '', '', i, '', strftime('%%Y-%%m-%%d %%H:%%M:%%f', 'now', '-2 hours') FROM n`
	case inbox.MySQL:
		query = `INSERT INTO %s ("key", consumer, source, event_id, event_type, processed_at)
			SELECT unhex(concat('f', left(sha2(seq, 256), 31))), '', '', seq, '', utc_timestamp(6) - INTERVAL 2 HOUR FROM ` + testdb.Sequence(n) + ` WHERE seq <= $1`
	}

	s.Exec(t, fmt.Sprintf(query, s.Table("inbox")), n)
}
