package store

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// SmallestSharedPool is the smallest pool in which handlers leave a connection free.
const SmallestSharedPool = 3

// BeginForHandlers is Begin for a transaction in which user code runs. In a pool of [SmallestSharedPool] or more it leaves
// a connection free, unless isNested reports that the caller runs inside another handler.
func (db *DB) BeginForHandlers(ctx context.Context, opts *sql.TxOptions, isNested func() bool) (*Tx, error) {
	admitted, err := db.gate.enter(ctx, db.Pool.DB, isNested)
	if err != nil {
		return nil, err
	}

	tx, err := db.Begin(ctx, opts)
	if !admitted {
		return tx, err
	}

	if db.gate.connected(db.Pool.DB); err != nil {
		db.gate.leave(db.Pool.DB)

		return nil, err
	}

	tx.admitted = true

	return tx, nil
}

// AdmitFewerHandlers is called when the pool has run dry. For the time of Timing.Idle, one handler fewer than now may
// hold a connection. It reports false if at most one handler holds a connection, which the gate always allows.
func (db *DB) AdmitFewerHandlers() bool { return db.gate.narrow(db.Timing.Idle) }

// gate keeps handlers' transactions from taking the last connection of a pool, so that a handler which needs a second
// connection can get it, and so can the rest of the service. The pool's other users do not pass the gate, and may still
// take that connection; see [DB.AdmitFewerHandlers]. A gate has no lasting reference to its pool, see gates.
type gate struct {
	mu         sync.Mutex
	admitted   int
	connecting int             // admitted handlers that the pool's statistics may not count yet
	waiting    []chan struct{} // in order of arrival; closed on admission

	heldSince time.Time // since when the pool's other users have kept the first waiting handler out, or zero
	poolWaits int64     // the pool's WaitCount at the latest check
	polling   bool      // a timer will check the pool again

	limit      int // of admitted handlers, until limitUntil
	limitUntil time.Time

	ownWaits   atomic.Int64 // the part of the pool's WaitCount that is no demand, see connectForInbox
	endedWaits atomic.Int64 // serviceWaits when the pool last had a free connection, so that nobody was waiting
}

// gatePoll is how often a gate checks whether the pool's other users have returned a connection, which nothing signals.
const gatePoll = 10 * time.Millisecond

// gates maps a weak.Pointer[sql.DB] to its *gate, so that inboxes which share a pool share its gate. An entry is removed
// when its pool is garbage collected.
var gates sync.Map

func gateOf(pool *sql.DB) *gate {
	key := weak.Make(pool)

	g, known := gates.LoadOrStore(key, new(gate))
	if !known && pool != nil {
		runtime.AddCleanup(pool, func(key weak.Pointer[sql.DB]) { gates.Delete(key) }, key)
	}

	return g.(*gate)
}

// enter waits until a handler may take a connection. If admitted is true, the caller calls connected when it has tried
// to take the connection, and leave when it no longer has it. A nested caller is not admitted to a full gate, but
// passes it: the handler around it cannot end first.
func (g *gate) enter(ctx context.Context, pool *sql.DB, isNested func() bool) (admitted bool, err error) {
	size := pool.Stats().MaxOpenConnections
	if size < SmallestSharedPool {
		return false, nil
	}

	turn := g.admitOrQueue(pool)
	if turn == nil {
		return true, nil
	}

	if isNested() {
		return g.stopWaiting(turn), nil
	}

	select {
	case <-turn:
		return true, nil
	case <-ctx.Done():
		if g.stopWaiting(turn) {
			g.connected(pool)
			g.leave(pool)
		}

		return false, fmt.Errorf("%w: %w, which has %d: %w", errNoTransaction, ErrPoolInUse, size, ctx.Err())
	}
}

// admitOrQueue returns nil if the caller is admitted at once, and otherwise the channel to wait for.
func (g *gate) admitOrQueue(pool *sql.DB) chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()

	turn := make(chan struct{})
	g.waiting = append(g.waiting, turn)

	if g.admitWaiting(pool); len(g.waiting) == 0 {
		return nil
	}

	return turn
}

// stopWaiting takes a caller out of the queue, and reports whether the caller has been admitted meanwhile.
func (g *gate) stopWaiting(turn chan struct{}) (admitted bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	i := slices.Index(g.waiting, turn)
	if i >= 0 {
		g.waiting = slices.Delete(g.waiting, i, i+1)
	}

	if len(g.waiting) == 0 {
		g.heldSince = time.Time{}
	}

	return i < 0
}

func (g *gate) connected(pool *sql.DB) { g.update(pool, func() { g.connecting-- }) }

func (g *gate) leave(pool *sql.DB) { g.update(pool, func() { g.admitted-- }) }

// update calls change with the lock, and then admits the handlers that have room.
func (g *gate) update(pool *sql.DB, change func()) {
	g.mu.Lock()
	defer g.mu.Unlock()

	change()
	g.admitWaiting(pool)
}

func (g *gate) narrow(duration time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	holders := g.admitted - g.connecting
	if holders < 2 {
		return false
	}

	g.limit, g.limitUntil = holders-1, time.Now().Add(duration)

	return true
}

func (g *gate) admitWaiting(pool *sql.DB) {
	if len(g.waiting) == 0 {
		return
	}

	stats := pool.Stats()
	contended := stats.WaitCount != g.poolWaits
	g.poolWaits = stats.WaitCount

	for len(g.waiting) > 0 && g.hasRoom(pool, stats, contended) {
		close(g.waiting[0])
		g.admitted, g.connecting, g.waiting, g.heldSince = g.admitted+1, g.connecting+1, g.waiting[1:], time.Time{}
	}

	if len(g.waiting) > 0 && g.admitted < stats.MaxOpenConnections-1 && !g.polling {
		g.polling = true

		time.AfterFunc(gatePoll, func() { g.update(pool, func() { g.polling = false }) })
	}
}

// hasRoom reports whether the first waiting handler may take a connection. contended says that users of the pool have had
// to wait since the previous check.
func (g *gate) hasRoom(pool *sql.DB, stats sql.DBStats, contended bool) bool {
	size := stats.MaxOpenConnections

	switch free := size - stats.InUse - g.connecting; {
	case size < SmallestSharedPool, g.admitted == 0:
		return true
	case g.admitted >= size-1, g.admitted >= g.limit && time.Now().Before(g.limitUntil):
		return false
	case free > 1, free < 1 && contended: // in a saturated pool, other users would take any free connection
		return true
	case g.heldSince.IsZero():
		g.heldSince = time.Now()

		return false
	default: // the admitted handlers may be waiting for this handler
		return time.Since(g.heldSince) >= timing.For(pool).Reserve
	}
}
