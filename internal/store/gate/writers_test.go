package gate

import (
	"testing"
	"time"
)

// yieldAfter lets a handler hold the write lock, and returns for how long the next handler yields.
func (c *crowd) yieldAfter(hold time.Duration) time.Duration {
	time.Sleep(hold)
	c.gate.NoteHold(hold)

	start := time.Now()
	c.gate.YieldToWriters(c.t.Context())

	return time.Since(start)
}

// overdueWriter begins a write, and waits until it is overdue.
func (c *crowd) overdueWriter() (end func()) {
	end = c.gate.BeginWrite()

	time.Sleep(overdueAfter + time.Millisecond)

	return end
}

func TestQuickHandlersYieldToAWriterOnceInATurn(t *testing.T) {
	t.Parallel()

	inCrowd(t, 0, func(c *crowd) {
		defer c.overdueWriter()()

		for event := 1; event <= 60; event++ {
			var want time.Duration
			if event%20 == 0 {
				want = 40 * time.Millisecond
			}

			if got := c.yieldAfter(time.Millisecond); got != want {
				t.Fatalf("the yield after event %d took %s, want %s", event, got, want)
			}
		}
	})
}

func TestSlowHandlersYieldToAWriterAfterEachEvent(t *testing.T) {
	t.Parallel()

	inCrowd(t, 0, func(c *crowd) {
		defer c.overdueWriter()()

		for range 3 {
			if got := c.yieldAfter(200 * time.Millisecond); got != longestYield {
				t.Fatalf("the yield took %s", got)
			}
		}
	})
}

func TestHoldsWithoutAnOverdueWriterDoNotAddUp(t *testing.T) {
	t.Parallel()

	inCrowd(t, 0, func(c *crowd) {
		for range 1000 {
			c.yieldAfter(time.Millisecond)
		}

		defer c.overdueWriter()()

		if got := c.yieldAfter(time.Millisecond); got != 0 {
			t.Errorf("the yield took %s", got)
		}
	})
}

func TestAHandlerThatArrivesDuringAYieldWaitsForTheWriterToo(t *testing.T) {
	t.Parallel()

	inCrowd(t, 0, func(c *crowd) {
		end := c.overdueWriter()
		c.gate.NoteHold(time.Second)

		go c.gate.YieldToWriters(c.t.Context())

		time.AfterFunc(50*time.Millisecond, end)

		if got := c.yieldAfter(time.Millisecond); (got - 49*time.Millisecond).Abs() > yieldPoll {
			t.Errorf("the yield took %s", got)
		}

		time.Sleep(yieldPoll) // the first handler's yield ends too
	})
}
