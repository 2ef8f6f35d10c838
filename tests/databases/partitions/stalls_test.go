package partitions_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// While the upkeep waits for a lock, all deliveries wait behind it. Here it never gets the lock, so each of its twenty
// attempts stalls a delivery. A busy machine causes stalls, too. So the test ignores the longest ones, and subtracts how
// long deliveries take in another inbox, which the upkeep does not affect.
func TestStalls(t *testing.T) {
	t.Parallel()
	forOneDriver(t, "are not longer than an attempt of the upkeep, even if it never gets its lock", func(t *testing.T, db *testdb.DB) {
		// Half of them take 100 ms or more on an idle machine. With the usual limit of the upkeep, each would take a second.
		const attempts, longest = 20, 500 * time.Millisecond

		db.SetTiming(t, func(d *timing.Durations) { d.LockPause = 60 * time.Millisecond })

		ib := db.New(t, partitioned, consumer)
		unaffected := db.New(t, consumer, inbox.WithTable(db.Schema+".unaffected"))
		name := withExpired(t, db, 0)
		db.Exec(t, "TRUNCATE "+db.Table(name)+"; TRUNCATE "+db.Table("inbox_outputs"))

		tx := db.Hold(t, "LOCK TABLE ONLY "+db.Table("inbox")+" IN ROW EXCLUSIVE MODE") // as the claim of a slow handler does

		dropped := running.Go(func() error { return duty(t, db.DB, db, 30*day).KeepPartitions(context.Background()) })

		var stalls, noise []time.Duration

		took := func(ib *inbox.Inbox) time.Duration {
			start := time.Now()

			deliverAll(t, ib, db, eventAt(start))

			return time.Since(start)
		}

		for ended := false; !ended; {
			stalls, noise = append(stalls, took(ib)), append(noise, took(unaffected))

			select {
			case err := <-dropped:
				require.OK(t, err) // an empty partition can wait

				ended = true
			default:
			}
		}

		// median returns that of the longest deliveries, as many as there were attempts.
		median := func(took []time.Duration) time.Duration {
			slices.Sort(took)
			slices.Reverse(took)

			return took[min(attempts, len(took))/2]
		}

		t.Logf("%d deliveries; those that were stalled took %s, others %s", len(stalls), median(stalls), median(noise))

		if stalled := median(stalls) - median(noise); stalled > longest {
			t.Errorf("half of the attempts stalled a delivery for %s or more, want at most %s", stalled, longest)
		}

		require.Equal(t, "is there", slices.Contains(names(t, ib), name), true)
		require.OK(t, tx.Rollback())
		require.OK(t, duty(t, db.DB, db, 30*day).KeepPartitions(context.Background()))
		require.Equal(t, "is there", slices.Contains(names(t, ib), name), false)
	})
}

// dropping counts the attempts to drop a partition. Each tries only once to get its locks.
type dropping struct {
	postgres.Engine

	db       *store.DB
	attempts *int
}

func (d dropping) DropPartition(ctx context.Context, _ store.Run, p store.Partition) error {
	*d.attempts++

	return d.Engine.DropPartition(ctx, d.db.Within, p)
}

func TestOnlyOneEmptyPartitionIsTriedIfTheLedgerIsInUse(t *testing.T) {
	t.Parallel()
	forOneDriver(t, "and others are emptied all the same", func(t *testing.T, db *testdb.DB) {
		db.New(t, partitioned)

		old := []string{withExpired(t, db, 0), withExpired(t, db, 1), withExpired(t, db, 2)}

		db.Hold(t, "LOCK TABLE ONLY "+db.Table("inbox")+" IN ROW EXCLUSIVE MODE") // as the claim of a slow handler does

		attempts, s := 0, storeOf(t, db.DB, db)
		s.Engine = dropping{db: s, attempts: &attempts}
		require.OK(t, upkeepOf(s, 30*day).KeepPartitions(t.Context()))
		require.Equal(t, "attempts", attempts, 1)

		for _, name := range old {
			require.Equal(t, "events in "+name, db.Int(t, "SELECT count(*) FROM ONLY "+db.Table(name)), 0)
		}
	})
}
