package store

import (
	"context"
	"database/sql"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

// fullGate returns the gate of a pool of three connections, with two handlers admitted.
func fullGate(t *testing.T) (*gate, *sql.DB) {
	t.Helper()

	pool := sql.OpenDB(noConnector{})
	pool.SetMaxOpenConns(3)
	t.Cleanup(func() { _ = pool.Close() })

	for range 2 {
		if admitted, err := gateOf(pool).enter(t.Context(), pool, terms{}, notNested); admitted == nil || err != nil {
			t.Fatalf("enter = %v, %v", admitted, err)
		}

		gateOf(pool).connected(pool)
	}

	return gateOf(pool), pool
}

func notNested() bool { return false }

func TestGateAdmitsWaitingHandlersInOrderOfArrival(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		g, pool := fullGate(t)
		entered := make(chan int, 2)

		for i := range 2 {
			go func() {
				_, _ = g.enter(t.Context(), pool, terms{}, notNested)
				g.connected(pool)
				entered <- i
			}()

			synctest.Wait()
		}

		for want := range 2 {
			if synctest.Wait(); len(entered) > 0 {
				t.Fatal("a handler has taken the last connection")
			}

			if g.leave(pool, g.newestPlace("")); <-entered != want {
				t.Fatalf("handler %d was overtaken", want)
			}
		}
	})
}

func TestGateKeepsNoPlaceForANestedOrCancelledHandler(t *testing.T) {
	t.Parallel()

	g, pool := fullGate(t)

	if admitted, err := g.enter(t.Context(), pool, terms{}, func() bool { return true }); admitted != nil || err != nil {
		t.Errorf("nested: enter = %v, %v", admitted, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if admitted, err := g.enter(ctx, pool, terms{}, notNested); admitted != nil || !errors.Is(err, ErrPoolInUse) {
		t.Errorf("cancelled: enter = %v, %v", admitted, err)
	}

	g.leave(pool, g.newestPlace(""))

	if admitted, err := g.enter(ctx, pool, terms{}, notNested); admitted == nil || err != nil {
		t.Errorf("after a handler has left: enter = %v, %v", admitted, err)
	}
}

func TestGateEndsTheWaitOfAHandlerWithATimeout(t *testing.T) {
	t.Parallel()

	const timeout, patience = 10 * time.Second, time.Minute

	for name, c := range map[string]struct {
		leave     func(*gate, *sql.DB, *place) // after a second
		cancelled bool
		want      time.Duration
	}{
		"after the last success":       {leave: (*gate).leave, want: time.Second + patience},
		"although others time out":     {leave: (*gate).expel, want: patience},
		"at its timeout in a shutdown": {leave: (*gate).leave, cancelled: true, want: timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, pool := fullGate(t)
			start := time.Now()

			go func() { _, _ = g.enter(t.Context(), pool, terms{}, notNested) }()

			synctest.Wait()
			time.AfterFunc(time.Second, func() { c.leave(g, pool, g.newestPlace("")) })

			cancelled := make(chan struct{})
			if c.cancelled {
				close(cancelled)
			}

			_, err := g.enter(t.Context(), pool, terms{patience: patience, timeout: timeout, cancelled: cancelled}, notNested)
			if !errors.Is(err, ErrStalled) || time.Since(start) != c.want {
				t.Errorf("%s: enter = %v after %s", name, err, time.Since(start))
			}
		})
	}
}

func TestGateHasRoom(t *testing.T) {
	t.Parallel()

	const size = 5

	soon, longAgo := time.Now().Add(time.Hour), time.Now().Add(-time.Hour)

	for name, c := range map[string]struct {
		gate      *gate
		heldSince time.Time
		inUse     int
		contended bool
		want      bool
	}{
		"while a connection stays free":             {gate: &gate{admitted: 1}, inUse: 3, want: true},
		"not for the last connection":               {gate: &gate{admitted: 1}, inUse: 4},
		"not for a connection that is promised":     {gate: &gate{admitted: 1, connecting: 1}, inUse: 3},
		"not while the last connection is borrowed": {gate: &gate{admitted: 1}, inUse: 5},
		"always for one handler":                    {gate: &gate{}, inUse: 4, want: true},
		"in a saturated pool":                       {gate: &gate{admitted: 1}, inUse: 5, contended: true, want: true},
		"after a long wait for other users":         {gate: &gate{admitted: 1}, heldSince: longAgo, inUse: 4, want: true},
		"never for the whole pool":                  {gate: &gate{admitted: 4}, heldSince: longAgo, inUse: 5, contended: true},
		"not above a temporary limit":               {gate: &gate{admitted: 2, limit: 2, limitUntil: soon}, inUse: 2},
		"after the end of that limit":               {gate: &gate{admitted: 2, limit: 2, limitUntil: longAgo}, inUse: 2, want: true},
	} {
		l := &line{waiters: make([]waiter, 1), heldSince: c.heldSince}
		if got := c.gate.hasRoom(nil, l, sql.DBStats{MaxOpenConnections: size, InUse: c.inUse}, c.contended); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestGateIsForgottenWithItsPool(t *testing.T) {
	t.Parallel()

	pool := sql.OpenDB(noConnector{})
	g, key := gateOf(pool), weak.Make(pool)
	_ = pool.Close()

	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); runtime.GC() {
		if _, known := gates.Load(key); !known {
			runtime.KeepAlive(g)

			return
		}
	}

	t.Error("the gate of a closed pool is still registered")
}

func (g *gate) newestPlace(handler string) *place {
	g.mu.Lock()
	defer g.mu.Unlock()

	places := g.queue.lines[LineName{Handler: handler}].places

	return places[len(places)-1]
}
