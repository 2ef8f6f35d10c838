package testdb

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// A consumer's registration would run at a random moment among the statements that tests count or make fail. The tests of
// registrations shorten the wait.
func init() { timing.Set(nil, func(d *timing.Durations) { d.Settle = time.Hour }) }

// SetTiming changes the fixed durations of the inboxes that the test creates on this pool afterwards.
func (db *DB) SetTiming(t testing.TB, change func(d *timing.Durations)) {
	t.Helper()
	t.Cleanup(timing.Set(db.DB, change))
}
