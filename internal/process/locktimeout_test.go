package process

import (
	"testing"
	"time"
)

func TestLockTimeoutFollowsContention(t *testing.T) {
	t.Parallel()

	c, now := new(contention), time.Now()
	requireTimeouts := func(when string, perEvent, forMany time.Duration) {
		t.Helper()

		if a, b := c.lockTimeout(now, false), c.lockTimeout(now, true); a != perEvent || b != forMany {
			t.Fatalf("%s: got %s and %s, want %s and %s", when, a, b, perEvent, forMany)
		}
	}

	requireTimeouts("at first", longLockTimeout, 0)
	c.noteConflict(now)
	requireTimeouts("after a conflict", shortLockTimeout, shortLockTimeout)

	now = now.Add(contentionMemory)
	requireTimeouts("long after a conflict", longLockTimeout, 0)

	for range 4 {
		c.noteConflict(now)
		c.noteTooShort(c.lockTimeout(now, true))
	}

	requireTimeouts("if a function for many messages is always slow", longLockTimeout, 0)
}
