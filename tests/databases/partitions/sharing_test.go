package partitions_test

import (
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAnotherConsumersRetention(t *testing.T) {
	t.Parallel()

	forOneDriver(t, "keeps a partition until that consumer is retired", func(t *testing.T, db *testdb.DB) {
		end, _ := withOld(t, db)
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = $1", longAgo())
		db.SetTiming(t, func(d *timing.Durations) { d.Settle = time.Millisecond })

		auditor := db.New(t, partitioned, fixture.Consumer("auditor"), inbox.WithRetention(30*day))
		deliverAll(t, auditor, db, eventAt(time.Now()))
		require.Eventually(t, "the consumer's record", func() bool {
			stats, err := auditor.Stats(t.Context())

			return err == nil && stats.RecordedRetention > 0
		})

		isKept := func() bool {
			upkeep := duty(t, db.DB, db, retention)
			upkeep.DB.Settings.Advice = &advice.Log{Logger: fixture.NewLog()}
			require.OK(t, upkeep.KeepPartitions(t.Context()))

			return slices.Contains(names(t, auditor), "inbox_p_"+end)
		}

		require.Equal(t, "kept", isKept(), true)
		require.Equal(t, "its events", in(t, db, end), 2)

		require.OK(t, auditor.MarkConsumer(t.Context(), "auditor", inbox.MarkRetired, inbox.Attribution{}))
		require.Equal(t, "kept for a retired consumer", isKept(), false)
	})
}
