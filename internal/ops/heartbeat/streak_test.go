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

func TestAHeartbeatReportsThatSeveralEventsHaveFailed(t *testing.T) {
	t.Parallel()

	// Letters are events that fail, "+" is a success, and a space is a heartbeat.
	for steps, want := range map[string]bool{
		"ab": true, "a b": true, "+ab": true, "ab  ": true,
		"a": false, "aa a": false, "ab+": false, "ab +a": false, "a+b": false,
	} {
		var (
			c     Consumer
			state ConsumerState
		)

		for i, attempts := range strings.Split(steps, " ") {
			for _, event := range attempts {
				c.Begin(string(event), false, new(QueueTime)).End()

				if event == '+' {
					c.Succeeded.Add(1)
				} else {
					c.Failed.Add(1)
				}
			}

			next := c.observe()
			next.follow(state, ago(time.Duration(10-i)*time.Second))
			state = next
		}

		if got := state.SeveralFailedSince != 0; got != want {
			t.Errorf("%q: got %t, want %t", steps, got, want)
		}
	}
}
