package batch

import (
	"testing"
	"time"
)

func TestLockTimeoutFollowsContention(t *testing.T) {
	t.Parallel()

	c, now := newContention(), time.Now()
	requireTimeouts := func(when string, expected time.Duration, want [3]time.Duration) {
		t.Helper()

		got := [3]time.Duration{c.forHandlers(expected, false), c.forHandlers(expected, true), c.forBatchFunc(expected)}
		if got != want {
			t.Fatalf("%s: got %v, want %v", when, got, want)
		}
	}

	requireTimeouts("at first", 0, [...]time.Duration{maxLockTimeout, firstLockTimeout, 0})
	c.noteConflict(now)
	c.noteOutlasted(now.Add(-time.Second), firstLockTimeout) // in the same deadlock
	requireTimeouts("after a conflict", 0, [...]time.Duration{minLockTimeout, minLockTimeout, minLockTimeout})
	requireTimeouts("for a full batch", targetHold, [...]time.Duration{2 * targetHold, 2 * targetHold, 2 * targetHold})

	for range 5 {
		c.noteOutlasted(now.Add(time.Second), c.forHandlers(0, true))
	}

	requireTimeouts("after slow calls", 0, [...]time.Duration{maxLockTimeout, maxLockTimeout, 0})
}
