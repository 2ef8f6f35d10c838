package retention_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestARetentionWithoutUpkeep(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	errorsOf := func(t *testing.T, db *testdb.DB, warnAfter time.Duration) (*inbox.Inbox, func() int) {
		t.Helper()

		db.New(t) // migrates first, because the timer begins in inbox.New, and finds nothing to report without tables
		db.SetTiming(t, func(d *timing.Durations) { d.UpkeepWarning = warnAfter })

		logger := fixture.NewLog()
		ib := db.New(t, inbox.WithRetention(24*time.Hour), inbox.WithLogger(logger))

		return ib, func() int { return len(logger.Errors()) }
	}

	served := testdb.Open(t, testdb.PGX)
	worker, _ := errorsOf(t, served, time.Hour)
	fixture.StartUpkeep(t, worker)
	require.Eventually(t, "a pass has succeeded", func() bool {
		return served.Int(t, "SELECT count(*) FROM "+served.Table("inbox_upkeep")+" WHERE succeeded_at IS NOT NULL") > 0
	})

	_, neighbour := errorsOf(t, served, time.Second) // a process that leaves the upkeep to another one
	_, alone := errorsOf(t, testdb.Open(t, testdb.PGX), 2*time.Second)

	require.Eventually(t, "error that nobody does the upkeep", func() bool { return alone() == 1 })
	require.Equal(t, "errors beside a process that does the upkeep", neighbour(), 0)
}
