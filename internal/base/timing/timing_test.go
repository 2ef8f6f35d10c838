package timing_test

import (
	"database/sql"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
)

func TestSetChangesTheDurationsOfOnePoolUntilReset(t *testing.T) {
	t.Parallel()

	pool, other := new(sql.DB), new(sql.DB)
	timing.Set(pool, func(d *timing.Durations) { d.Poll = time.Millisecond })
	reset := timing.Set(pool, func(d *timing.Durations) { d.Slot = time.Hour })

	want := timing.Default()
	want.Poll, want.Slot = time.Millisecond, time.Hour

	if got := timing.For(pool); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}

	if got := timing.For(other); got != timing.Default() {
		t.Errorf("another pool has %+v", got)
	}

	reset()

	if got := timing.For(pool); got != timing.Default() {
		t.Errorf("after reset: %+v", got)
	}
}

// Other tests shorten these durations, and so would not notice a changed default.
func TestDefaultHasTheDocumentedDurations(t *testing.T) {
	t.Parallel()

	d := timing.Default()

	for name, test := range map[string]struct{ got, want time.Duration }{
		"Poll":          {d.Poll, time.Second},
		"CloseGrace":    {d.CloseGrace, 10 * time.Second},
		"CloseTimeout":  {d.CloseTimeout, 30 * time.Second},
		"Overtime":      {d.Overtime, 3 * time.Minute},
		"Step":          {d.Step, 10 * time.Second},
		"Idle":          {d.Idle, time.Minute},
		"UpkeepWarning": {d.UpkeepWarning, time.Minute},
	} {
		if test.got != test.want {
			t.Errorf("%s is %s, want %s", name, test.got, test.want)
		}
	}
}
