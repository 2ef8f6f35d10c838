package testdb

import (
	"os"
	"reflect"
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

// SetDuration is SetTiming for suites that also run on releases, which may lack the named duration.
func (db *DB) SetDuration(t testing.TB, name string, value time.Duration) {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) {
		if !SetByName(d, name, value) && os.Getenv("INBOX_TEST_RELEASE") == "" {
			t.Fatalf("timing.Durations has no field %s", name)
		}
	})
}

// SetDefaultDuration changes a duration for all inboxes of the process, if this version of the library has it.
func SetDefaultDuration(name string, value time.Duration) {
	timing.Set(nil, func(d *timing.Durations) { SetByName(d, name, value) })
}

// SetByName sets a duration, and reports whether this version of the library has it.
func SetByName(d *timing.Durations, name string, value time.Duration) bool {
	field := reflect.ValueOf(d).Elem().FieldByName(name)
	if field.IsValid() {
		field.SetInt(int64(value))
	}

	return field.IsValid()
}
