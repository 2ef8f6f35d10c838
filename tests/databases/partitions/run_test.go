package partitions_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRun(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, testdb.Postgres, "creates partitions, archives and drops whole ones, and purges others row by row", withSmallPool(func(t *testing.T, db *testdb.DB) {
		end, events := withOld(t, db)
		young := eventAt(today().Add(-day))
		consumers := db.NewUnmigrated(t, consumer)
		deliverAll(t, consumers, db, "untimed", young, eventAt(time.UnixMilli(0)))
		age(t, db, end, 30*day)
		age(t, db, "default", 30*day)
		age(t, db, hour(today().Add(-day)), 30*day) // its partition is too new to be dropped, and is not purged
		mergeIntoDefault(t, db, hour(today().Add(3*day)))
		db.Exec(t, "ANALYZE "+db.Table("inbox"))

		var (
			archived running.List[string]
			purged   atomic.Int64
		)

		ib := db.NewUnmigrated(t, partitioned, inbox.WithRetention(retention),
			inbox.WithArchive(func(_ context.Context, rows []inbox.Entry) error {
				for _, row := range rows {
					archived.Add(row.Event.ID)
				}

				return nil
			}),
			inbox.WithHooks(inbox.Hooks{Purged: func(_ context.Context, rows int64) { purged.Add(rows) }}))

		run := func(until string, reached func() bool) {
			stop := fixture.StartUpkeep(t, ib)
			require.Eventually(t, until, reached)
			stop()
		}

		run("all is purged", func() bool { return purged.Load() == 4 })
		// Partitions are looked after meanwhile, perhaps before the old one is empty. The next pass is in minutes, or at once in a new Run.
		run("the old partition is dropped, and the missing one created", func() bool {
			all := names(t, ib)

			return !slices.Contains(all, "inbox_p_"+end) && slices.Contains(all, "inbox_p_"+hour(today().Add(3*day)))
		})

		require.Equal(t, "rows left", db.Count(t, "inbox"), 1)
		require.Equal(t, "archived", len(archived.All()), 4)
		require.Equal(t, "archived of the dropped one", slices.Contains(archived.All(), events[0]) && slices.Contains(archived.All(), events[1]), true)
		deliverAll(t, consumers, db, young)
	}))
}

func TestRetentionShorterThanAPeriod(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.PQ)
	_, err := inbox.New(db.DB, inbox.Postgres, partitioned, inbox.WithRetention(day-1))
	require.ErrorNames(t, err, "WithPartitioning(24h0m0s)", "WithRetention(23h59m59.999999999s)")
}
