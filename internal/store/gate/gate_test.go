package gate

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

// noConnector is for a pool that never connects.
type noConnector struct{ driver.Connector }

// fullGate returns the gate of a pool of three connections, with two handlers admitted.
func fullGate(t *testing.T) Gate {
	t.Helper()

	pool := sql.OpenDB(noConnector{})
	pool.SetMaxOpenConns(3)
	t.Cleanup(func() { _ = pool.Close() })

	for range 2 {
		place, err := Of(pool).Enter(t.Context(), Terms{}, notNested)
		if place == nil || err != nil {
			t.Fatalf("Enter = %v, %v", place, err)
		}

		place.Connected()
	}

	return Of(pool)
}

func notNested() bool { return false }

func TestGateAdmitsWaitingHandlersInOrderOfArrival(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		g := fullGate(t)
		entered := make(chan int, 2)

		for i := range 2 {
			go func() {
				place, _ := g.Enter(t.Context(), Terms{}, notNested)
				place.Connected()
				entered <- i
			}()

			synctest.Wait()
		}

		for want := range 2 {
			if synctest.Wait(); len(entered) > 0 {
				t.Fatal("a handler has taken the last connection")
			}

			if g.newestPlace("").Leave(); <-entered != want {
				t.Fatalf("handler %d was overtaken", want)
			}
		}
	})
}

func TestGateKeepsNoPlaceForANestedOrCancelledHandler(t *testing.T) {
	t.Parallel()

	g := fullGate(t)

	if admitted, err := g.Enter(t.Context(), Terms{}, func() bool { return true }); admitted != nil || err != nil {
		t.Errorf("nested: Enter = %v, %v", admitted, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if admitted, err := g.Enter(ctx, Terms{}, notNested); admitted != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: Enter = %v, %v", admitted, err)
	}

	g.newestPlace("").Leave()

	if admitted, err := g.Enter(ctx, Terms{}, notNested); admitted == nil || err != nil {
		t.Errorf("after a handler has left: Enter = %v, %v", admitted, err)
	}
}

func TestAHandlerThatGivesUpAsItIsAdmittedFreesItsPlace(t *testing.T) {
	t.Parallel()

	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	for range 100 { // the wait chooses at random between the admission and the cancellation
		g := fullGate(t)
		admitMeanwhile := func() bool {
			g.newestPlace("").Leave()

			return false
		}

		_, err := g.Enter(ctx, Terms{}, admitMeanwhile)
		if err != nil && g.admitted != 1 {
			t.Fatalf("got %d places, want 1", g.admitted)
		}
	}
}

func TestGateEndsTheWaitOfAHandlerWithATimeout(t *testing.T) {
	t.Parallel()

	const timeout, patience = 10 * time.Second, time.Minute

	for name, c := range map[string]struct {
		leave     func(*Place) // after a second
		cancelled bool
		want      time.Duration
	}{
		"after the last success":       {leave: (*Place).Leave, want: time.Second + patience},
		"although others time out":     {leave: (*Place).Expel, want: patience},
		"at its timeout in a shutdown": {leave: (*Place).Leave, cancelled: true, want: timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := fullGate(t)
			start := time.Now()

			go func() { _, _ = g.Enter(t.Context(), Terms{}, notNested) }()

			synctest.Wait()
			time.AfterFunc(time.Second, func() { c.leave(g.newestPlace("")) })

			cancelled := make(chan struct{})
			if c.cancelled {
				close(cancelled)
			}

			_, err := g.Enter(t.Context(), Terms{Patience: patience, Timeout: timeout, Cancelled: cancelled}, notNested)
			if !errors.Is(err, ErrStalled) || time.Since(start) != c.want {
				t.Errorf("%s: Enter = %v after %s", name, err, time.Since(start))
			}
		})
	}
}

func TestGateHasRoom(t *testing.T) {
	t.Parallel()

	const size = 5

	soon, longAgo := time.Now().Add(time.Hour), time.Now().Add(-time.Hour)

	for name, c := range map[string]struct {
		state     *state
		isOld     bool // the newest place is older than Timing.Reserve
		inUse     int
		contended bool
		want      bool
	}{
		"while a connection stays free":             {state: &state{admitted: 1}, inUse: 3, want: true},
		"not for the last connection":               {state: &state{admitted: 1}, inUse: 4},
		"not for a connection that is promised":     {state: &state{admitted: 1, connecting: 1}, inUse: 3},
		"not while the last connection is borrowed": {state: &state{admitted: 1}, inUse: 5},
		"always for one handler":                    {state: &state{}, inUse: 4, want: true},
		"in a saturated pool":                       {state: &state{admitted: 1}, inUse: 5, contended: true, want: true},
		"beside old handlers":                       {state: &state{admitted: 1}, isOld: true, inUse: 4, want: true},
		"for up to half of a saturated source":      {state: &state{admitted: 1, source: fullSource{}}, inUse: 5, contended: true, want: true},
		"not for more of a source":                  {state: &state{admitted: 2, source: fullSource{}}, inUse: 5, contended: true},
		"never for the whole pool":                  {state: &state{admitted: 4}, isOld: true, inUse: 5, contended: true},
		"not above a temporary limit":               {state: &state{admitted: 2, limit: 2, limitUntil: soon}, inUse: 2},
		"after the end of that limit":               {state: &state{admitted: 2, limit: 2, limitUntil: longAgo}, inUse: 2, want: true},
	} {
		newest := &Place{since: time.Now()}
		if c.isOld {
			newest.since = longAgo
		}

		c.state.queue.places = []*Place{newest}

		l := &line{waiters: make([]waiter, 1)}
		if got := (Gate{state: c.state}).hasRoom(l, sql.DBStats{MaxOpenConnections: size, InUse: c.inUse}, c.contended); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

type fullSource struct{ Source }

func TestGateIsForgottenWithItsPool(t *testing.T) {
	t.Parallel()

	pool := sql.OpenDB(noConnector{})
	shared, key := Of(pool).state, weak.Make(pool)
	_ = pool.Close()

	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); runtime.GC() {
		if _, known := states.Load(key); !known {
			runtime.KeepAlive(shared)

			return
		}
	}

	t.Error("the gate of a closed pool is still registered")
}

func (g Gate) newestPlace(handler string) *Place {
	g.mu.Lock()
	defer g.mu.Unlock()

	places := g.queue.lines[LineName{Handler: handler}].places

	return places[len(places)-1]
}
