package throttle

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const patience = 5 * time.Second

func notNested() bool { return false }

func acquire(ctx context.Context, th *Throttle) Permit { return th.Acquire(ctx, patience, notNested) }

// serialThrottle returns a throttle at the beginning of its first serial phase.
func serialThrottle(ctx context.Context) *Throttle {
	th := new(Throttle)
	for th.IsOpen() {
		th.Release(acquire(ctx, th), true)
	}

	return th
}

// load is a consumer with a fixed number of events in flight.
type load struct {
	events, inFlight int
	duration         time.Duration // of a transaction
	// conflicts decides the outcome of a transaction. overlaps says whether another transaction was running when it began.
	conflicts func(call int64, overlaps bool) bool
}

// run processes the events, and repeats each until it has no conflict.
func (l load) run(ctx context.Context, th *Throttle) (calls int64, took time.Duration, persistent bool) {
	var (
		started, running atomic.Int64
		left             atomic.Int64
		warned           atomic.Bool
		wg               sync.WaitGroup
		start            = time.Now()
	)

	transact := func() (conflict bool) {
		p := acquire(ctx, th)
		conflict = l.conflicts(started.Add(1), running.Add(1) > 1)

		time.Sleep(l.duration)
		running.Add(-1)

		if th.Release(p, conflict) {
			warned.Store(true)
		}

		return conflict
	}

	left.Store(int64(l.events))

	for range l.inFlight {
		wg.Go(func() {
			for left.Add(-1) >= 0 {
				for conflict := true; conflict; {
					conflict = transact()
				}
			}
		})
	}

	wg.Wait()

	return started.Load(), time.Since(start), warned.Load()
}

func whenOverlapping(_ int64, overlaps bool) bool { return overlaps }

func TestThrottleEndsAStorm(t *testing.T) {
	t.Parallel()

	for _, duration := range []time.Duration{time.Millisecond, 50 * time.Millisecond, 500 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			calls, _, persistent := load{300, 16, duration, whenOverlapping}.run(t.Context(), new(Throttle))
			if calls > 360 || !persistent {
				t.Errorf("300 events of %s took %d calls; persistent: %t", duration, calls, persistent)
			}
		})
	}
}

func TestThrottleIgnoresRareConflicts(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		rarely := func(call int64, _ bool) bool { return call%50 == 0 }

		calls, took, persistent := load{1000, 16, time.Second, rarely}.run(t.Context(), new(Throttle))
		if rounds := calls/16 + 2; took > time.Duration(rounds)*time.Second || persistent {
			t.Errorf("%d calls took %s; persistent: %t", calls, took, persistent)
		}
	})
}

func TestThrottleDelaysSlowHandlersOnlyBrieflyAfterOneBurst(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		atFirst := func(call int64, _ bool) bool { return call <= 16 }

		_, took, persistent := load{160, 16, time.Second, atFirst}.run(t.Context(), new(Throttle))
		if took > 16*time.Second || persistent { // 11 s without a throttle
			t.Errorf("the events took %s; persistent: %t", took, persistent)
		}
	})
}

func TestThrottleOpensWhenConflictsEnd(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		th, never := new(Throttle), func(int64, bool) bool { return false }
		load{5000, 16, time.Millisecond, whenOverlapping}.run(t.Context(), th)
		load{longestPhase + maxDebt, 16, time.Millisecond, never}.run(t.Context(), th)

		th.mu.Lock() // which an open throttle does not need
		defer th.mu.Unlock()

		if _, took, _ := (load{16, 16, time.Millisecond, never}).run(t.Context(), th); took != time.Millisecond {
			t.Errorf("16 concurrent transactions took %s", took)
		}
	})
}

func TestThrottleBoundsTheWait(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		timeout, cancelAfter time.Duration
		nested               bool
		want                 time.Duration
	}{
		"for a handler that does not end": {timeout: time.Hour, cancelAfter: time.Hour, want: patience},
		"by half of the context's time":   {timeout: 2 * time.Second, cancelAfter: time.Hour, want: time.Second},
		"by the end of the context":       {timeout: time.Hour, cancelAfter: time.Second, want: time.Second},
		"of a nested call":                {timeout: time.Hour, cancelAfter: time.Hour, nested: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				th, start := serialThrottle(t.Context()), time.Now()
				acquire(t.Context(), th)

				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				defer time.AfterFunc(test.cancelAfter, cancel).Stop()

				var wg sync.WaitGroup
				for range 10 {
					wg.Go(func() { th.Acquire(ctx, patience, func() bool { return test.nested }) })
				}

				if wg.Wait(); time.Since(start) != test.want {
					t.Errorf("waited for %s, want %s", time.Since(start), test.want)
				}
			})
		})
	}
}

func TestThrottleBoundsTheWaitInALongQueue(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		const duration = patience - time.Second

		never := func(int64, bool) bool { return false }
		if _, took, _ := (load{1000, 1000, duration, never}).run(t.Context(), serialThrottle(t.Context())); took > maxWait*patience+duration {
			t.Errorf("the last transaction ended after %s", took)
		}
	})
}

func TestThrottleWaitsForAHangingHandlerOnce(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		th := new(Throttle)
		acquire(t.Context(), th)

		calls, took, _ := load{300, 16, time.Millisecond, whenOverlapping}.run(t.Context(), th)
		if calls > 400 || took >= 3*patience {
			t.Errorf("300 events took %d calls and %s", calls, took)
		}
	})
}

func TestThrottleRevokesOnlyEarlierPermits(t *testing.T) {
	t.Parallel()

	th := new(Throttle)
	early := acquire(t.Context(), th)

	for !th.IsRevoked(early) {
		th.Release(acquire(t.Context(), th), true)
	}

	if th.Release(early, false); th.IsRevoked(acquire(t.Context(), th)) {
		t.Error("the permit of a serial phase is revoked")
	}
}

func TestThrottleCountsBatchedEvents(t *testing.T) {
	t.Parallel()

	th := new(Throttle)

	for range 10 {
		if th.Release(acquire(t.Context(), th), true); !th.IsOpen() {
			t.Fatal("rare conflicts have closed the throttle")
		}

		for range conflictDebt {
			th.Repay()
		}
	}
}
