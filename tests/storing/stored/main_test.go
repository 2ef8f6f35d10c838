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

// forEachEngine runs fn on PostgreSQL and on SQLite, each time on a new database with an effects table.
func forEachEngine(t *testing.T, sentence string, fn func(t *testing.T, db *testdb.DB)) {
	t.Helper()
	testdb.ForEachDialect(t, sentence, func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, pollOften)
		fn(t, db)
	})
}

func pollOften(d *timing.Durations) { d.Poll = 200 * time.Millisecond }

// forSQLite runs fn on SQLite, for behaviour that does not depend on the engine.
func forSQLite(t *testing.T, sentence string, fn func(t *testing.T, db *testdb.DB)) {
	t.Helper()
	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, sentence, fn)
}
