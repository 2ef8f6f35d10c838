package silence

import (
	"testing"
	"time"
)

const limit = 42 * time.Second

// closesAfter simulates a blackout that begins at 0, and returns the time of the close, or 0. The kernel sends at the
// times that next returns, and the first check comes at phase.
func closesAfter(blackout, phase time.Duration, next func(unanswered int) time.Duration) time.Duration {
	var (
		s          silence
		unanswered int
		start      = time.Now()
	)

	for now := phase; ; now += limit / checksPerLimit {
		for ; next(unanswered) <= now; unanswered++ {
			if next(unanswered) > blackout {
				return 0
			}
		}

		if s.isFinal(state{unanswered: unanswered}, start.Add(now), limit) {
			return now
		}
	}
}

func TestOnlyALongBlackoutClosesAConnection(t *testing.T) {
	t.Parallel()

	retransmit := func(timeout time.Duration) func(int) time.Duration {
		return func(n int) time.Duration { return timeout * (2<<n - 1) }
	}

	for name, c := range map[string]struct {
		next   func(int) time.Duration
		latest time.Duration
	}{
		"retransmissions in a data centre": {retransmit(204 * time.Millisecond), 57 * time.Second},
		"retransmissions on a slow link":   {retransmit(300 * time.Millisecond), 82 * time.Second},
		"an unreachable neighbour":         {func(n int) time.Duration { return time.Duration(n+1) * 3 * time.Second }, 57 * time.Second},
		"keepalive probes":                 {func(n int) time.Duration { return time.Duration(n) * 15 * time.Second }, 65 * time.Second},
	} {
		for phase := time.Duration(0); phase < limit/checksPerLimit; phase += 10 * time.Millisecond {
			if at := closesAfter(40*time.Second, phase, c.next); at != 0 {
				t.Errorf("%s: closed at %s after a blackout of 40 s", name, at)
			}

			if at := closesAfter(time.Hour, phase, c.next); at == 0 || at > c.latest {
				t.Errorf("%s: closed at %s", name, at)
			}
		}
	}
}

func TestUnrelatedLossesAreNoSilence(t *testing.T) {
	t.Parallel()

	var s silence

	start := time.Now()

	for check := range 100 {
		if s.isFinal(state{unanswered: 1 + check, acked: uint64(check)}, start.Add(time.Duration(check)*2*time.Second), limit) {
			t.Fatalf("closed at check %d", check)
		}
	}
}
