package partitions_test

import (
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/poisontopic"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAPoisonCopy(t *testing.T) {
	t.Parallel()
	forOneDriver(t, "outlasts a purge while its broker is down", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Resend = 100 * time.Millisecond })

		ib := db.New(t, partitioned, inbox.WithLogger(fixture.NewLog()))
		ids := []string{eventAt(today().Add(-time.Hour)), "untimed"}
		broker, poison := poisontopic.StartDeclining(t, ib)

		poison.Down.Store(true)
		broker.DeliverIDs(t, ids...)
		poisontopic.AwaitUnpublished(t, db, len(ids))
		require.Equal(t, "records in the default partition", db.Count(t, "inbox_p_default"), 1)

		purged, err := ib.Purge(t.Context(), 0)
		require.OK(t, err)
		require.Equal(t, "purged", purged, 0)

		poison.Down.Store(false)
		fixture.StartUpkeep(t, ib)
		require.Eventually(t, "only the dead letters are left", func() bool { return db.Count(t, "inbox") == len(ids) })
		require.Equal(t, "copies", slices.Sorted(slices.Values(poison.Sent())), ids)
	})
}
