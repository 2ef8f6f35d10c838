package batch

import (
	"database/sql"
	"sync"
)

const (
	// assumedPoolSize stands in for the size of an unlimited pool.
	assumedPoolSize = 16
	// quietTransactions is how many transactions must start at the limit, while nobody waits for the pool, before the
	// reserve counts as unused.
	quietTransactions = 32
)

// connectionBudget divides a pool among the batching handlers of an inbox, and reserves a part for the pool's other
// users. It is safe for concurrent use.
type connectionBudget struct {
	mu       sync.Mutex
	inUse    int   // connections that all handlers hold together
	handlers int   // handlers that hold at least one connection
	limit    int   // the pool without the reserve
	waits    int64 // the pool's last WaitCount
	quiet    int   // see quietTransactions
}

// allowance returns how many connections a handler may use, including the connections that it holds. held is the number
// of those connections. The handler gets whatever the other handlers do not use, but at least an equal share.
//
// spare is how many further connections the handler may borrow from the reserve. It is 0 unless nobody has waited for
// the pool lately and no other batching handler holds a connection. The reserve's last connection is never lent.
func (c *connectionBudget) allowance(pool sql.DBStats, held int) (connections, spare int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	size := pool.MaxOpenConnections
	reserve := 0
	if size == 0 {
		size = assumedPoolSize
	} else if size > 2 {
		reserve = max(1, size/10)
	}

	c.limit = size - reserve

	if pool.WaitCount != c.waits {
		c.waits = pool.WaitCount
		c.quiet = 0
	}

	reserveIsUnused := c.quiet >= quietTransactions
	othersHoldNothing := c.inUse == held
	if reserveIsUnused && othersHoldNothing {
		spare = max(0, reserve-1)
	}

	handlers := c.handlers
	if held == 0 {
		handlers++
	}

	equalShare := c.limit / handlers
	leftByOthers := c.limit - (c.inUse - held)

	return max(1, equalShare, leftByOthers), spare
}

// acquire records that a handler takes a connection. held is the number of its connections before that.
func (c *connectionBudget) acquire(held int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if held == 0 {
		c.handlers++
	}

	c.inUse++
	if c.inUse >= c.limit {
		c.quiet = min(c.quiet+1, quietTransactions)
	}
}

// release records that a handler returns a connection. held is the number of its connections after that.
func (c *connectionBudget) release(held int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if held == 0 {
		c.handlers--
	}

	c.inUse--
	if c.inUse == 0 {
		c.quiet = 0
	}
}
