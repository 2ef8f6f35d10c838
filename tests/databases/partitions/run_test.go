package partitions_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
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
			mu       sync.Mutex
			archived []string
			purged   atomic.Int64
		)

		ib := db.NewUnmigrated(t, partitioned, inbox.WithRetention(retention),
			inbox.WithArchive(func(_ context.Context, rows []inbox.Entry) error {
				mu.Lock()
				defer mu.Unlock()

				for _, row := range rows {
					archived = append(archived, row.Event.ID)
				}

				return nil
			}),
			inbox.WithHooks(inbox.Hooks{Purged: func(_ context.Context, rows int64) { purged.Add(rows) }}))

		run := func(until string, reached func() bool) {
			ctx, cancel := context.WithCancel(context.Background())
			defer cancel()

			done := make(chan error, 1)

			go func() { done <- ib.Run(ctx) }()

			require.Eventually(t, until, reached)
			cancel()
			require.OK(t, require.Await(t, "the end of Run", done))
		}

		run("all is purged", func() bool { return purged.Load() == 4 })
		// Partitions are looked after meanwhile, perhaps before the old one is empty. The next pass is in minutes, or at once in a new Run.
		run("the old partition is dropped, and the missing one created", func() bool {
			all := names(t, ib)

			return !slices.Contains(all, "inbox_p_"+end) && slices.Contains(all, "inbox_p_"+hour(today().Add(3*day)))
		})

		require.Equal(t, "rows left", db.Count(t, "inbox"), 1)
		require.Equal(t, "archived", len(archived), 4)
		require.Equal(t, "archived of the dropped one", slices.Contains(archived, events[0]) && slices.Contains(archived, events[1]), true)
		deliverAll(t, consumers, db, young)
	}))
}

func TestRetentionShorterThanAPeriod(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.PQ)
	_, err := inbox.New(db.DB, inbox.Postgres, partitioned, inbox.WithRetention(day-1))
	require.ErrorNames(t, err, "WithPartitioning(24h0m0s)", "WithRetention(23h59m59.999999999s)")
}
