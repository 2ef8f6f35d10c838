package retention_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRun(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "the first pass is immediate", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithRetention(time.Hour))
		s.process(t, everyKind(2)...)
		s.makeOld(t, 2*time.Hour)
		fixture.StartUpkeep(t, s.Inbox)
		require.Eventually(t, "old rows are gone", func() bool { return s.Count(t, "inbox") == 0 })
	}))

	// Reported in NServiceBus.NHibernate 334
	testdb.ForEachDialect(t, "without a retention nothing is removed, but stale events are reported", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.process(t, "old", "stale")
		s.makeOld(t, 1000*time.Hour)
		s.Exec(t, "UPDATE "+s.Table("inbox")+" SET processed_at = NULL WHERE event_id = 'stale'")
		s.shift(t, "inbox", "received_at", time.Hour)

		stop := fixture.StartUpkeep(t, s.Inbox)

		require.Eventually(t, "the hook is told of stale events", func() bool {
			return slices.ContainsFunc(s.stale.All(), func(stale []inbox.Entry) bool {
				return len(stale) == 1 && stale[0].Event.ID == "stale" && stale[0].Message == nil
			})
		})

		neighbour := newService(t, testdb.Open(t, db.Engine), inbox.WithRetention(time.Hour))
		neighbour.EffectsTable(t)
		neighbour.process(t, "old")
		neighbour.makeOld(t, 2*time.Hour)
		fixture.StartUpkeep(t, neighbour.Inbox)
		require.Eventually(t, "a service with a retention has had the time to purge", func() bool { return neighbour.Count(t, "inbox") == 0 })
		stop()
		s.requireRows(t, "inbox", 2)
		s.requireRows(t, "inbox_outputs", 2)
	}))

	testdb.ForEachDialect(t, "the lease is released when Run ends", withSmallPool(func(t *testing.T, db *testdb.DB) {
		// The first lease outlasts the test, so the second Run can work only if that lease is released.
		for _, lease := range []time.Duration{time.Hour, 10 * time.Second} {
			db.SetTiming(t, func(d *timing.Durations) { d.UpkeepLease, d.Resign = lease, require.Patience })

			s := newService(t, db, inbox.WithRetention(time.Hour))
			s.process(t, "e")
			s.makeOld(t, 2*time.Hour)

			stop := fixture.StartUpkeep(t, s.Inbox)

			require.Eventually(t, "the old row is gone", func() bool { return s.Count(t, "inbox") == 0 })
			stop()
		}
	}))

	testdb.ForEachDialect(t, "a duty that takes long does not hold up the others", withSmallPool(func(t *testing.T, db *testdb.DB) {
		archiving, done := make(chan struct{}), make(chan string, 100)
		s := newService(t, db, inbox.WithRetention(time.Hour),
			inbox.WithArchive(func(ctx context.Context, _ []inbox.Entry) error {
				close(archiving)
				<-ctx.Done()

				return ctx.Err()
			}),
			inbox.WithHooks(inbox.Hooks{Upkept: func(_ context.Context, duty string, _ error) {
				<-archiving
				done <- duty
			}}))
		s.process(t, "e1")
		s.makeOld(t, 2*time.Hour)
		fixture.StartUpkeep(t, s.Inbox)
		require.Equal(t, "done meanwhile", require.Await(t, "another duty", done), "stale")
	}))

	testdb.ForEachDialect(t, "a failing pass is logged once and repeated, and rows stay meanwhile", withSmallPool(func(t *testing.T, db *testdb.DB) {
		var failures atomic.Int32

		db.SetTiming(t, func(d *timing.Durations) { d.UpkeepRetry = 10 * time.Millisecond })

		refused := errors.New("the bucket is full")
		passes, archived := make(chan error, 100), make(chan int64, 100)
		s := newService(t, db, inbox.WithRetention(time.Hour),
			inbox.WithHooks(inbox.Hooks{
				Upkept: func(_ context.Context, duty string, err error) {
					if duty == "purge" {
						passes <- err
					}
				},
				Archived: func(_ context.Context, rows int64) { archived <- rows },
			}),
			inbox.WithArchive(func(context.Context, []inbox.Entry) error {
				switch failures.Add(1) {
				case 1:
					return refused
				case 2:
					panic("no bucket")
				default:
					return nil
				}
			}))
		s.process(t, "e1")
		s.makeOld(t, 2*time.Hour)
		fixture.StartUpkeep(t, s.Inbox)

		require.Eventually(t, "the archive has failed", func() bool { return failures.Load() > 0 })
		require.Eventually(t, "the old row is gone", func() bool { return s.Count(t, "inbox") == 0 })
		require.Equal(t, "calls", failures.Load(), 3)
		require.Equal(t, "errors in the log", len(s.Log.Errors()), 1)
		require.ErrorIs(t, s.Log.Errors()[0].Err, refused)
		require.ErrorNames(t, s.Log.Errors()[0].Err, "WithArchive")

		require.ErrorIs(t, <-passes, refused)
		require.ErrorNames(t, <-passes, "no bucket")
		require.OK(t, <-passes)

		stats, err := db.New(t).Stats(t.Context()) // another process sees the same
		require.OK(t, err)
		i := slices.IndexFunc(stats.Upkeep, func(u inbox.UpkeepStats) bool { return u.Duty == "purge" })
		purge := stats.Upkeep[i]
		require.Equal(t, "error of the last failure", strings.Contains(purge.LastError, "panic: no bucket"), true)
		require.Equal(t, "failed before it succeeded", !purge.LastFailure.IsZero() && purge.LastFailure.Before(purge.LastSuccess), true)
		require.Equal(t, "archived", <-archived, int64(1))
	}))
}

// A process that was suspended for longer than its lease continues in the middle of a batch.
func TestLeaseLost(t *testing.T) {
	t.Parallel()
	testdb.ForEachDialect(t, "a process that has lost the lease stops", withSmallPool(func(t *testing.T, db *testdb.DB) {
		entered, finish := make(chan struct{}, 10), make(chan struct{})

		s := newService(t, db, inbox.WithRetention(time.Hour), inbox.WithArchive(func(context.Context, []inbox.Entry) error {
			entered <- struct{}{}
			<-finish

			return nil
		}))
		s.process(t, "e1")
		s.makeOld(t, 2*time.Hour)

		stop := fixture.StartUpkeep(t, s.Inbox)
		require.Await(t, "the archive to be called", entered)

		other, until := "'00000000-0000-0000-0000-000000000001'", "now() + interval '1 hour'"

		switch db.Engine.Dialect {
		case inbox.SQLite:
			other, until = "x'01'", "9000000000000"
		case inbox.MySQL:
			other, until = "x'00000000000000000000000000000001'", "utc_timestamp(6) + INTERVAL 1 HOUR"
		}

		s.Exec(t, "UPDATE "+s.Table("inbox_upkeep")+" SET owner = "+other+", ends_at = "+until+" WHERE duty = 'lead'")
		require.Eventually(t, "the process notices", func() bool {
			return len(s.Log.Lines(watermill.InfoLogLevel, "lost the upkeep lease")) > 0
		})
		close(finish)
		stop()
		s.requireRows(t, "inbox", 1)
		require.Equal(t, "leases of others",
			s.Int(t, "SELECT count(*) FROM "+s.Table("inbox_upkeep")+" WHERE owner = "+other), 1)
	}))
}
