package wait

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestFinishWaitsForRunningCallsUpToASecond(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		calls []time.Duration
		want  time.Duration
	}{
		"no call":      {nil, 0},
		"quick calls":  {[]time.Duration{time.Millisecond, 300 * time.Millisecond}, 300 * time.Millisecond},
		"a stuck call": {[]time.Duration{time.Millisecond, time.Hour}, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				var calls Calls

				for _, takes := range c.calls {
					if !calls.Begin() {
						t.Fatal("a call is refused before Finish")
					}

					time.AfterFunc(takes, calls.End)
				}

				start := time.Now()

				calls.Finish()
				calls.Finish() // a router closes a publisher once for each of its handlers

				if took := time.Since(start); took != c.want {
					t.Errorf("Finish took %s, want %s", took, c.want)
				}

				if calls.Begin() {
					t.Error("a call may run after Finish")
				}

				<-calls.Refuse()
			})
		})
	}
}
