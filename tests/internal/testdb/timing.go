package testdb

import (
	"testing"

	"github.com/watermill-inbox/inbox/internal/timing"
)

// SetTiming changes the fixed durations of the inboxes that the test creates on this pool afterwards.
func (db *DB) SetTiming(t testing.TB, change func(d *timing.Durations)) {
	t.Helper()
	t.Cleanup(timing.Set(db.DB, change))
}
