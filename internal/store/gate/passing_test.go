package gate

import (
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// countingSource is a pool whose users count their connections.
type countingSource struct {
	Source

	size  int
	inUse atomic.Int32
}

func (s *countingSource) Stats() sql.DBStats {
	return sql.DBStats{MaxOpenConnections: s.size, InUse: int(s.inUse.Load())}
}

// onSource runs a test in a crowd whose source has a size, and a number of connections in LISTEN.
func onSource(t *testing.T, size, listeners int, test func(c *crowd)) {
	t.Helper()

	inCrowd(t, 0, func(c *crowd) {
		source := &countingSource{size: size}
		source.inUse.Store(int32(listeners))
		c.gate.source = source

		test(c)
	})
}

// call runs a transaction on the crowd's source, and returns for how long it has waited at the gate.
func (c *crowd) call(handler string, hold time.Duration) (waited time.Duration) {
	source := c.gate.source.(*countingSource)
	terms := Terms{Line: LineName{Handler: handler}}

	if source.size < SmallestSharedPool {
		terms.MaxHandlers = source.size // as with WithTxTimeout, without which handlers skip the gate
	}

	start := time.Now()
	place, _ := c.gate.Enter(c.t.Context(), terms, notNested)
	waited = time.Since(start)

	source.inUse.Add(1)
	place.Connected()
	time.Sleep(hold)
	source.inUse.Add(-1)
	place.Leave()

	return waited
}

// backlog is a handler with endless messages.
type backlog struct {
	handler  string
	inFlight int
	hold     time.Duration
	gap      time.Duration // between the end of a message and the next message
}

// progress is what a backlog has achieved.
type progress struct {
	calls       int
	longestWait time.Duration // apart from the first call's wait
}

// work runs the backlogs, which begin a millisecond apart, and returns their progress within a duration.
func (c *crowd) work(duration time.Duration, backlogs ...backlog) map[string]progress {
	end := time.Now().Add(duration)
	results := make(map[string]progress)

	var (
		mu      sync.Mutex
		workers sync.WaitGroup
	)

	for _, b := range backlogs {
		for range b.inFlight {
			workers.Go(func() {
				for time.Now().Before(end) {
					waited := c.call(b.handler, b.hold)

					mu.Lock()
					results[b.handler] = results[b.handler].after(waited, time.Now().Before(end))
					mu.Unlock()

					time.Sleep(b.gap)
				}
			})
		}

		time.Sleep(time.Millisecond)
	}

	workers.Wait()

	return results
}

func (p progress) after(waited time.Duration, isInTime bool) progress {
	if p.calls > 0 {
		p.longestWait = max(p.longestWait, waited)
	}

	if isInTime {
		p.calls++
	}

	return p
}

const (
	quickCall = 4 * time.Millisecond
	roundTrip = 3 * time.Millisecond
)

func TestQuickEventsPassTwoSlowBacklogsBesideAListener(t *testing.T) {
	t.Parallel()

	for name, inFlight := range map[string]struct{ slow, quick int }{
		"one message at a time": {1, 1},
		"many slow messages":    {8, 1},
		"many quick messages":   {1, 8},
		"many of both":          {8, 8},
	} {
		onSource(t, 4, 1, func(c *crowd) {
			got := c.work(10*time.Second,
				backlog{"a", inFlight.slow, 3 * time.Second, roundTrip},
				backlog{"b", inFlight.slow, 3 * time.Second, roundTrip},
				backlog{"quick", inFlight.quick, quickCall, roundTrip},
			)
			if got["quick"].calls < 100 {
				t.Errorf("%s: %d quick events in 10 s", name, got["quick"].calls)
			}
		})
	}
}

func TestASlowHandlerWaitsForAQuarterOfItsCallAndAtMostASecond(t *testing.T) {
	t.Parallel()

	for hold, want := range map[time.Duration]time.Duration{
		400 * time.Millisecond: 100 * time.Millisecond,
		2 * time.Second:        500 * time.Millisecond,
		time.Minute:            time.Second,
	} {
		onSource(t, 3, 1, func(c *crowd) { // the listener and the spare connection leave one place
			defer timing.Set(c.gate.pool, func(d *timing.Durations) { d.Reserve = time.Hour })()

			got := c.work(3*hold, backlog{"slow", 1, hold, roundTrip}, backlog{"quick", 1, quickCall, roundTrip})
			if waited := got["slow"].longestWait; (waited - want).Abs() > gatePoll {
				t.Errorf("a call of %s has waited for %s, want %s", hold, waited, want)
			}
		})
	}
}

func TestAPlaceIsKeptOnlyBrieflyForAQuickHandlerWithoutMessages(t *testing.T) {
	t.Parallel()

	onSource(t, 3, 1, func(c *crowd) {
		c.call("slow", time.Minute)
		c.call("quick", quickCall)

		if waited := c.call("slow", time.Minute); waited < linger || waited > linger+gatePoll {
			t.Errorf("the slow handler has waited for %s", waited)
		}
	})
}

func TestTheEndOfASlowCallDoesNotEndAQuickHandlersTurn(t *testing.T) {
	t.Parallel()

	onSource(t, 4, 1, func(c *crowd) {
		go c.call("slow", time.Second)

		time.Sleep(time.Second - roundTrip - quickCall)
		c.call("quick", quickCall)
		time.Sleep(2 * roundTrip) // the slow call ends

		c.gate.source.(*countingSource).inUse.Add(1) // a request leaves only one place

		if waited := c.call("slow", time.Second); waited == 0 {
			t.Error("the slow handler has taken the quick handler's place")
		}
	})
}

func TestNobodyPasses(t *testing.T) {
	t.Parallel()

	for name, s := range map[string]struct {
		size, listeners int
		slow, quick     time.Duration
	}{
		"in a pool of one":         {1, 0, 3 * time.Second, quickCall},
		"in a pool of two":         {2, 0, 3 * time.Second, quickCall},
		"while there are places":   {4, 1, 3 * time.Second, quickCall},
		"a handler of like speed":  {3, 1, 3 * time.Second, 400 * time.Millisecond},
		"a handler of short calls": {3, 1, 100 * time.Millisecond, quickCall},
	} {
		onSource(t, s.size, s.listeners, func(c *crowd) {
			c.call("slow", s.slow)
			c.call("quick", s.quick)

			if waited := c.call("slow", s.slow); waited > 0 {
				t.Errorf("%s: the slow handler has waited for %s", name, waited)
			}
		})
	}
}
