package store

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync"
)

// SmallestSharedPool is the smallest pool in which handlers leave a connection free.
const SmallestSharedPool = 3

// gate keeps handlers' transactions from taking the last connection of a pool. A handler that needs a second connection
// can then always get it, and so can the rest of the service.
type gate struct {
	admitted int
	waiting  []chan struct{} // in order of arrival
}

// gates has the gates that are in use. Inboxes that share a pool share its gate.
var gates = struct {
	sync.Mutex

	byPool map[*sql.DB]*gate
}{byPool: make(map[*sql.DB]*gate)}

// awaitAdmission waits until a handler may take a connection. The caller calls leave when it has returned the connection.
// isNested reports whether the caller runs inside an admitted handler, for whose end it must not wait.
func (db *DB) awaitAdmission(ctx context.Context, isNested func() bool) (leave func(), err error) {
	pool := db.Pool.DB

	size := pool.Stats().MaxOpenConnections
	if size < SmallestSharedPool {
		return func() {}, nil
	}

	admitted := make(chan struct{})
	leave = func() {
		changeGate(pool, func(g *gate) {
			if i := slices.Index(g.waiting, admitted); i >= 0 {
				g.waiting = slices.Delete(g.waiting, i, i+1)
			} else {
				g.admitted--
			}
		})
	}

	changeGate(pool, func(g *gate) { g.waiting = append(g.waiting, admitted) })

	select {
	case <-admitted:
		return leave, nil
	default:
	}

	if isNested() {
		leave()

		return func() {}, nil
	}

	select {
	case <-admitted:
		return leave, nil
	case <-ctx.Done():
		leave()

		return nil, fmt.Errorf("%w: %w, which has %d: %w", errNoTransaction, ErrPoolInUse, size, ctx.Err())
	}
}

// changeGate applies a change to a pool's gate, and then admits as many handlers as the pool's current size allows.
func changeGate(pool *sql.DB, change func(g *gate)) {
	size := pool.Stats().MaxOpenConnections

	gates.Lock()
	defer gates.Unlock()

	g := gates.byPool[pool]
	if g == nil {
		g = new(gate)
		gates.byPool[pool] = g
	}

	change(g)

	for len(g.waiting) > 0 && (g.admitted < size-1 || size < SmallestSharedPool) {
		close(g.waiting[0])
		g.admitted, g.waiting = g.admitted+1, g.waiting[1:]
	}

	if g.admitted == 0 {
		delete(gates.byPool, pool)
	}
}

// BeginForHandlers is Begin for a transaction in which user code runs. In a pool of [SmallestSharedPool] or more it leaves
// a connection free, unless isNested reports that the caller runs inside another handler.
func (db *DB) BeginForHandlers(ctx context.Context, opts *sql.TxOptions, isNested func() bool) (*Tx, error) {
	leave, err := db.awaitAdmission(ctx, isNested)
	if err != nil {
		return nil, err
	}

	tx, err := db.Begin(ctx, opts)
	if err != nil {
		leave()

		return nil, err
	}

	tx.leaveGate = leave

	return tx, nil
}
