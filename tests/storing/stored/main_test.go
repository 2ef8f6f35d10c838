// Package stored_test tests what users of store-then-process can rely on, on every engine. It uses the
// exported API, and reads the tables where the API gives no answer: which process has a lease, and when a message is
// due.
package stored_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	running.SetParallel(12) // many tests wait for a lease
	leaks.Verify(m)
}

// pollingOften applies pollOften to the test's database.
func pollingOften(test func(t *testing.T, db *testdb.DB)) testdb.Test {
	return func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, pollOften)
		test(t, db)
	}
}

func pollOften(d *timing.Durations) { d.Poll = 200 * time.Millisecond }

// onlySQLite is for behaviour that does not depend on the engine.
var onlySQLite = []testdb.Engine{testdb.SQLite}
