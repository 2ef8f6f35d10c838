package interrupt

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAFullTallyKeepsCountingAndLaterStartsAfresh(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		var counted Tally[int]

		for n := range 2 * maxCounted {
			counted.Add(n)
		}

		counted.Add(0)

		if len(counted.counts) != maxCounted || counted.Take(1, 2) || !counted.Take(0, 2) {
			t.Fatal("the full tally has miscounted")
		}

		counted.Add(-1)
		time.Sleep(minLifetime + 1)
		counted.Add(-2)

		if !counted.Take(-2, 1) {
			t.Error("old counts keep a new message out")
		}
	})
}
