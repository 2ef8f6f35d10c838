package store

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"weak"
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

	switch {
	case err == nil:
		tx.admitted = admitted
	case admitted:
		db.gate.leave(db.Pool.DB)
	}

	return tx, err
}

// gate keeps handlers' transactions from taking the last connection of a pool. A handler that needs a second connection
// can then always get it, and so can the rest of the service. A gate has no reference to its pool, see gates.
type gate struct {
	mu       sync.Mutex
	admitted int
	waiting  []chan struct{} // in order of arrival; closed on admission
}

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

// enter waits until a handler may take a connection. If admitted is true, the caller calls leave when it has returned the
// connection. A nested caller is not admitted to a full gate, but passes it: the handler around it cannot end first.
func (g *gate) enter(ctx context.Context, pool *sql.DB, isNested func() bool) (admitted bool, err error) {
	size := pool.Stats().MaxOpenConnections
	if size < SmallestSharedPool {
		return false, nil
	}

	turn := g.admitOrQueue(size)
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
			g.leave(pool)
		}

		return false, fmt.Errorf("%w: %w, which has %d: %w", errNoTransaction, ErrPoolInUse, size, ctx.Err())
	}
}

// admitOrQueue returns nil if the caller is admitted at once, and otherwise the channel to wait for.
func (g *gate) admitOrQueue(size int) chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.admitWaiting(size); g.hasRoom(size) { // the pool may have grown
		g.admitted++

		return nil
	}

	turn := make(chan struct{})
	g.waiting = append(g.waiting, turn)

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

	return i < 0
}

func (g *gate) leave(pool *sql.DB) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.admitted--; len(g.waiting) > 0 {
		g.admitWaiting(pool.Stats().MaxOpenConnections)
	}
}

func (g *gate) admitWaiting(size int) {
	for len(g.waiting) > 0 && g.hasRoom(size) {
		close(g.waiting[0])
		g.admitted, g.waiting = g.admitted+1, g.waiting[1:]
	}
}

func (g *gate) hasRoom(size int) bool { return g.admitted < size-1 || size < SmallestSharedPool }
