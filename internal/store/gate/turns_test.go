package gate

import (
	"database/sql"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

// crowd is the handlers at one gate, in a synctest bubble.
type crowd struct {
	t    *testing.T
	gate Gate
}

func inCrowd(t *testing.T, poolSize int, test func(c *crowd)) {
	t.Helper()

	synctest.Test(t, func(t *testing.T) {
		pool := sql.OpenDB(noConnector{})
		defer pool.Close()

		pool.SetMaxOpenConns(poolSize)
		test(&crowd{t: t, gate: Gate{pool: pool, state: new(state)}})
	})
}

func (c *crowd) arrive(handler string, messages int) {
	for range messages {
		go func() {
			place, _ := c.gate.Enter(c.t.Context(), Terms{Line: LineName{Handler: handler}}, notNested)
			place.Connected()
		}()

		synctest.Wait()
	}
}

func (c *crowd) leave(handler string) {
	c.gate.newestPlace(handler).Leave()
	synctest.Wait()
}

func (c *crowd) expect(handler string, places int) {
	c.t.Helper()

	c.gate.mu.Lock()
	defer c.gate.mu.Unlock()

	if got := len(c.gate.queue.lineOf(LineName{Handler: handler}).places); got != places {
		c.t.Errorf("%s has %d places, want %d", handler, got, places)
	}
}

func TestALoneHandlerGetsAllPlacesAndThenSharesThem(t *testing.T) {
	t.Parallel()

	inCrowd(t, 9, func(c *crowd) {
		c.arrive("first", 30)
		c.expect("first", 8)
		c.arrive("second", 30)

		for range 8 {
			c.leave("first")
		}

		for range 8 { // a faster handler keeps its share
			c.leave("second")
		}

		c.expect("first", 4)
		c.expect("second", 4)
	})
}

func TestASmallPoolKeepsAPlaceOnlyBriefly(t *testing.T) {
	t.Parallel()

	inCrowd(t, 3, func(c *crowd) {
		c.arrive("quick", 1)
		c.arrive("busy", 10)
		c.leave("quick")
		c.leave("busy")
		c.expect("busy", 1)

		time.Sleep(linger + gatePoll)
		c.expect("busy", 2)
	})
}

func TestHungTransactionsDoNotStopTheirHandler(t *testing.T) {
	t.Parallel()

	for name, others := range map[string][]string{
		"beside a backlog":           {"busy", "busy", "busy", "busy", "busy", "busy"},
		"beside sequential handlers": {"a", "b", "c", "d"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inCrowd(t, 10, func(c *crowd) {
				c.arrive("hung", 5)
				time.Sleep(maxCountedAge + 1)

				for _, other := range others {
					c.arrive(other, 1)
				}

				c.arrive("hung", 1)
				c.expect("hung", 5)

				for _, other := range others[:2] {
					c.leave(other)
					c.arrive(other, 1)
				}

				c.expect("hung", 6)
			})
		})
	}
}

func TestTenThousandHandlersKeepTheirOrderAndAreForgotten(t *testing.T) {
	t.Parallel()

	var q turns

	for i := range 10_000 {
		q.add(waiter{Line: LineName{Handler: strconv.Itoa(i)}, turn: make(chan struct{}), place: new(Place)})
	}

	for i := 0; !q.isEmpty(); i++ {
		l := q.lightest()
		if l.name.Handler != strconv.Itoa(i) {
			t.Fatalf("handler %s has turn %d", l.name.Handler, i)
		}

		q.admit(l)
		q.release(l.places[0])
	}

	if len(q.lines) > maxIdleLines {
		t.Errorf("%d lines are remembered", len(q.lines))
	}
}
