package testdb

import (
	"testing"

	"github.com/watermill-inbox/inbox/internal/timing"
)

// Durations are the library's fixed durations.
type Durations = timing.Durations

// SetDurations changes fixed durations, such as the poll interval, of the inboxes that the test creates on this pool afterwards.
func (db *DB) SetDurations(t testing.TB, change func(d *Durations)) {
	t.Helper()
	t.Cleanup(timing.Set(db.DB, change))
}
