package heartbeat

import (
	"strings"
	"testing"
	"time"
)

func TestRetriesOfOneStoredEventAreNoStreak(t *testing.T) {
	t.Parallel()

	// Letters are events that fail, and "a?" postpones a.
	for steps, want := range map[string]bool{
		"a a a":                   true,
		"a b success a a":         true,
		"duplicate a duplicate a": true,
		"b? a b? a b?":            true,
		"a? b? a?":                false,
		"a a? a? b":               false,
		"a b":                     false,
		"a b a a":                 false,
		"a refused":               false,
		"refused refused":         false,
	} {
		var (
			c     Consumer
			state ConsumerState
		)

		c.Subscribe(nil)

		for i, step := range strings.Fields(steps) {
			if step != "refused" {
				c.Begin(strings.TrimSuffix(step, "?"), false, new(QueueTime)).End()
			}

			switch step {
			case "success":
				c.Succeeded.Add(1)
			case "duplicate":
				c.Duplicates.Add(1)
			case "a?", "b?":
				c.NotePostponed(step[:1])
			default:
				c.Failed.Add(1)
			}

			next := c.observe()
			next.follow(state, ago(time.Duration(10-i)*time.Minute))
			state = next
		}

		if got := state.IsRetryingOneEvent(); got != want {
			t.Errorf("%s: got %t, want %t", steps, got, want)
		}

		if namesEvent := state.RetriedEventID == "a"; namesEvent != want {
			t.Errorf("%s: got the retried event %q", steps, state.RetriedEventID)
		}
	}
}
