package process

import (
	"fmt"
	"slices"
	"testing"
)

// Verdict says whether each event has had its effect once.
type Verdict struct {
	Events     int
	Lost       int    // events without an effect
	Doubled    int    // effects after an event's first
	Unexpected int    // effects of other events
	Examples   string // of wrong events; "" if there are none
}

// Judge compares events by name with their effects, so that no two faults can cancel out. effects names an event once
// for each of its effects.
func Judge(events, effects []string) Verdict {
	const examples = 5

	v := Verdict{Events: len(events)}

	counts := make(map[string]int)
	for _, event := range effects {
		counts[event]++
	}

	var wrong []string

	for _, event := range events {
		n := counts[event]
		delete(counts, event)

		switch n {
		case 1:
			continue
		case 0:
			v.Lost++
		default:
			v.Doubled += n - 1
		}

		wrong = append(wrong, fmt.Sprintf("%s has %d", event, n))
	}

	for event, n := range counts {
		v.Unexpected += n
		wrong = append(wrong, fmt.Sprintf("the unexpected %s has %d", event, n))
	}

	if len(wrong) > 0 {
		slices.Sort(wrong)
		v.Examples = fmt.Sprintf("%q", wrong[:min(len(wrong), examples)])
	}

	return v
}

// IsRight reports whether each event has exactly one effect, and no other event has any.
func (v Verdict) IsRight() bool { return v.Lost+v.Doubled+v.Unexpected == 0 }

func (v Verdict) String() string {
	line := fmt.Sprintf("%d events, %d lost, %d doubled, %d unexpected", v.Events, v.Lost, v.Doubled, v.Unexpected)
	if v.IsRight() {
		return line
	}

	return line + " " + v.Examples
}

// RequireOnce fails the test unless the verdict of [Judge] is right. Call it after [Fleet.Finish].
func RequireOnce(t testing.TB, what string, events, effects []string) {
	t.Helper()

	if v := Judge(events, effects); !v.IsRight() {
		t.Fatalf("%s: %s", what, v)
	}
}
