package attempt

import (
	"testing"
	"time"
)

func TestOnlyAChosenDelayIsPlanned(t *testing.T) {
	t.Parallel()

	for v, want := range map[Verdict]bool{{}: false, {Postpone: true}: false, {Postpone: true, Delay: time.Second}: true} {
		if v.IsPlanned() != want {
			t.Errorf("%+v: want %t", v, want)
		}
	}
}
