package upkeep

import (
	"context"
	"runtime/pprof"
	"strings"
	"testing"
	"time"
)

func TestPurgingWorksMoreWhenItFallsBehind(t *testing.T) {
	t.Parallel()

	for elapsed, want := range map[time.Duration]float64{
		0:                0.1,
		30 * time.Minute: 0.1,
		time.Hour:        0.2,
		2 * time.Hour:    0.4,
		9 * time.Hour:    0.5,
	} {
		if got := defaultShare(elapsed, time.Hour); got < want-1e-9 || got > want+1e-9 {
			t.Errorf("after %s of an hour between passes it works %.2f of the time, want %.2f", elapsed, got, want)
		}
	}
}

func TestRestIsInProportionToWork(t *testing.T) {
	t.Parallel()

	for _, test := range []struct {
		took  time.Duration
		share float64
		want  time.Duration
	}{
		{100 * time.Millisecond, 0.1, 900 * time.Millisecond},
		{100 * time.Millisecond, 0.5, 100 * time.Millisecond},
		{time.Minute, 0.1, longestRest},
	} {
		if got := restAfter(test.took, test.share); (got - test.want).Abs() > time.Microsecond {
			t.Errorf("after %s at %.1f it rests %s, want %s", test.took, test.share, got, test.want)
		}
	}
}

func TestTheTraceOfAPanicHasNoProfilerLabels(t *testing.T) {
	t.Parallel()

	pprof.Do(t.Context(), pprof.Labels("tenant", "acme"), func(context.Context) {
		text := catchPanic(func() error { panic("broken") }).Error()
		if strings.Contains(text, "acme") || !strings.HasPrefix(text, "panic: broken\n") || !strings.Contains(text, t.Name()) {
			t.Errorf("got the error %s", text)
		}
	})
}
