package nats

import (
	"testing"

	"github.com/nats-io/nats.go"
)

func TestOnlyAGapThatSkipsANewMessageIsOvertaking(t *testing.T) {
	t.Parallel()

	var f frontier

	first, second := new(nats.Subscription), new(nats.Subscription)

	for _, step := range []struct {
		name           string
		sub            *nats.Subscription
		sequence       uint64
		gap, overtakes bool
	}{
		{"the first delivery", first, 10, false, false},
		{"the stream has other subjects", first, 15, false, false},
		{"the gap was a redelivery", first, 16, true, false},
		{"other subjects after a harmless gap", first, 20, false, false},
		{"the gap was message 21", first, 22, true, true},
		{"a redelivery after a gap", first, 10, true, false},
		{"that gap was message 23", first, 24, false, true},
		{"a new stream", second, 1, false, false},
		{"a gap in the new stream", second, 3, true, true},
	} {
		if got := f.advance(step.sub, step.sequence, step.gap); got != step.overtakes {
			t.Errorf("%s: overtakes = %t", step.name, got)
		}
	}
}
