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

// Durations are the library's fixed durations.
type Durations = timing.Durations

// SetDurations is [DB.SetTiming].
func (db *DB) SetDurations(t testing.TB, change func(d *Durations)) {
	t.Helper()
	db.SetTiming(t, change)
}
