// Package crash tests store-then-process when several things go wrong at once, with real processes: workers are killed
// and stalled at random, the database and the broker go down, clocks disagree, and a backlog does not fit into memory.
// With -v the tests print what they have counted.
//
// Random choices follow from a seed, which is printed. Set INBOX_TEST_SEED to repeat them. The order in which processes
// run is not repeatable.
package crash

import (
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/storing/crash/worker"
)

// workerVariable is in the environment of a process that runs the test's executable as a worker.
const workerVariable = "INBOX_CRASH_WORKER"

func TestMain(m *testing.M) {
	process.Main(workerVariable, worker.Run)
	running.SetParallel(4)
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

// newSeed returns a test's seed, and logs it.
func newSeed(t *testing.T) uint64 {
	t.Helper()

	seed := uint64(time.Now().UnixNano()) % 1_000_000

	if given := os.Getenv("INBOX_TEST_SEED"); given != "" {
		var err error

		seed, err = strconv.ParseUint(given, 10, 64)
		require.OK(t, err)
	}

	t.Logf("INBOX_TEST_SEED=%d", seed)

	return seed
}
