package gate

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// SQLite has no queue for its write lock: a waiting writer only tries again, at intervals of up to 100 ms. In a backlog,
// the next handler takes the lock before that, until the writer's busy_timeout runs out. So a handler leaves the lock
// free for a moment while an outside writer, such as a web request, may be waiting. It never depends on that writer, as
// it would with a lock in the process.

const (
	// overdueAfter is how long a writer waits before handlers yield to it. Beside many writers, one is always waiting,
	// and each yield would cost a handler its own long wait for the lock.
	overdueAfter = 100 * time.Millisecond
	// longestYield lets a waiting writer try twice.
	longestYield = 250 * time.Millisecond
	// yieldsPerHold also limits a yield to a multiple of the handlers' turn. Otherwise quick handlers would crawl
	// beside a statement that is only slow.
	yieldsPerHold = 2
	// shortestTurn is how long handlers hold the lock between two yields. After a yield they have to poll for the lock
	// too, which takes much longer than a quick event.
	shortestTurn = 20 * time.Millisecond

	yieldPoll = time.Millisecond
)

// writers is the state of the yielding. It is unused unless the database has only one write lock.
type writers struct {
	overdue atomic.Int32 // the outside statements that seem to be waiting for the lock
	turn    atomic.Int64 // for how long handlers have held the lock since the latest yield, see NoteHold
}

// BeginWrite announces a statement outside the handlers' transactions that may have to wait for the write lock. The
// caller calls end when the statement has returned.
func (g Gate) BeginWrite() (end func()) {
	timer := time.AfterFunc(overdueAfter, func() { g.writers.overdue.Add(1) })

	return func() {
		if prevented := timer.Stop(); !prevented {
			g.writers.overdue.Add(-1)
		}
	}
}

// NoteHold records for how long a handler has kept the write lock. Holds add up only while a writer is overdue.
// Otherwise the first slow statement after a quiet hour would cost a quick event the longest yield.
func (g Gate) NoteHold(d time.Duration) {
	if g.writers.overdue.Load() > 0 {
		g.writers.turn.Add(int64(d))
	} else {
		g.writers.turn.Store(int64(d))
	}
}

// YieldToWriters waits for a short time, until no outside writer is overdue, if the handlers have had their turn.
func (g Gate) YieldToWriters(ctx context.Context) {
	turn := time.Duration(g.writers.turn.Load())
	if g.writers.overdue.Load() <= 0 || turn < shortestTurn {
		return
	}

	defer g.writers.turn.Store(0) // only afterwards, so that handlers which arrive meanwhile yield too

	limit := min(longestYield, yieldsPerHold*turn)

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	for g.writers.overdue.Load() > 0 && ctx.Err() == nil {
		timing.Sleep(ctx, yieldPoll)
	}
}
