package batch

import (
	"database/sql"
	"testing"
)

func requireAllowance(t *testing.T, c *connectionBudget, pool sql.DBStats, held, wantConnections, wantSpare int) {
	t.Helper()

	if connections, spare := c.allowance(pool, held); connections != wantConnections || spare != wantSpare {
		t.Fatalf("pool of %d: got %d and %d spare, want %d and %d", pool.MaxOpenConnections, connections, spare, wantConnections, wantSpare)
	}
}

func TestBudgetReservesConnectionsAndBoundsAnUnlimitedPool(t *testing.T) {
	t.Parallel()

	for size, want := range map[int]int{0: 16, 1: 1, 2: 2, 3: 2, 16: 15, 100: 90} {
		requireAllowance(t, new(connectionBudget), sql.DBStats{MaxOpenConnections: size}, 0, want, 0)
	}
}

func TestBudgetGivesEachHandlerItsShare(t *testing.T) {
	t.Parallel()

	c, pool := new(connectionBudget), sql.DBStats{MaxOpenConnections: 16}
	for held := range 15 {
		c.acquire(held)
	}

	requireAllowance(t, c, pool, 0, 7, 0)
	c.acquire(0)
	requireAllowance(t, c, pool, 15, 14, 0)
	c.release(0)
	requireAllowance(t, c, pool, 15, 15, 0)
}

func TestBudgetLendsTheReserveUntilSomebodyWaits(t *testing.T) {
	t.Parallel()

	c, pool := new(connectionBudget), sql.DBStats{MaxOpenConnections: 30}
	requireAllowance(t, c, pool, 0, 27, 0)

	for held := range 26 {
		c.acquire(held)
	}

	for range quietTransactions {
		c.acquire(26)
		c.release(26)
	}

	requireAllowance(t, c, pool, 26, 27, 2)
	pool.WaitCount++
	requireAllowance(t, c, pool, 26, 27, 0)
}
