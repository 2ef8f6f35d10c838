package neighbours_test

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The backlog arrives in bursts, as from a subscriber that fetches batches.
func TestTheReadmesIdleLimitKeepsABacklogsConnectionsOpen(t *testing.T) {
	t.Parallel()

	const (
		inFlight, bursts = 16, 10
		byDefault        = 2
	)

	for name, limit := range map[string]int{"README": readmesIdleLimit(t), "default": byDefault} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, name, func(t *testing.T, db *testdb.DB) {
			s := setup{inFlight: inFlight}.start(t, db, 30*time.Millisecond)
			db.SetMaxIdleConns(limit)
			before := db.Stats().MaxIdleClosed

			for burst := range int64(bursts) {
				s.startBacklog(t, 1)
				require.Eventually(t, "the end of a burst", func() bool { return s.ended.Load() == (burst+1)*inFlight && db.Stats().InUse == 0 })
			}

			closed := db.Stats().MaxIdleClosed - before
			if name == "default" {
				require.Equal(t, fmt.Sprint(closed, " closed connections are more than a burst needs"), closed > inFlight, true)
			} else {
				require.Equal(t, "closed connections", closed, 0)
			}
		})
	}
}

func readmesIdleLimit(t *testing.T) int {
	t.Helper()

	readme, err := os.ReadFile("../../../README.md")
	require.OK(t, err)

	call := regexp.MustCompile(`(?m)^\+db\.SetMaxIdleConns\((\d+)\)`).FindSubmatch(readme)
	if call == nil {
		t.Fatal("the README's diff does not call SetMaxIdleConns")
	}

	limit, err := strconv.Atoi(string(call[1]))
	require.OK(t, err)

	return limit
}
