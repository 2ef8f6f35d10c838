package store

import (
	"cmp"
	"context"
	"sync"
)

// A transaction is "exposed" once user code has the sql.Tx itself. With some drivers, the inbox must then leave its
// connection alone (see idle.go), and inspects its locks from another connection. For that it needs the "backend id",
// by which the server knows the transaction's connection:
//
//  1. [Tx.NeedsBackendID] tells whether the driver is such a driver.
//  2. [Tx.LearnBackendID] asks for the id just before the transaction is exposed. backendIDs caches the answer.
//  3. [Tx.OnOtherConn] passes the id to the code that inspects the locks.

// NeedsBackendID reports whether the locks of an exposed transaction can only be inspected from another connection,
// which needs the server's id of the transaction's connection. It is false for unknown drivers, because their
// connections may not be valid keys of the map in backendIDs.
func (tx *Tx) NeedsBackendID() bool {
	_, inspects := tx.db.Engine.(LockInspector)
	d := tx.db.driver.Load()

	return inspects && d.Known && !d.ReportsResults
}

// LearnBackendID finds the server's id of the connection, which [Tx.OnOtherConn] needs. Call it only if
// [Tx.NeedsBackendID] is true. It costs one round trip in the life of a connection.
func (tx *Tx) LearnBackendID(ctx context.Context, conn IdleConn) {
	backends := StateOf[backendIDs](tx.db)

	if id, ok := backends.get(conn.driverConn); ok {
		tx.backendID.Store(id)

		return
	}

	id, err := tx.db.Engine.(LockInspector).OwnBackendID(ctx, conn)
	if err != nil {
		return
	}

	tx.backendID.Store(id)
	backends.put(conn.driverConn, id, tx.db.Pool.Stats().OpenConnections)
}

// OnOtherConn calls fn with another connection of the pool, from which fn can inspect the transaction's locks. ctx
// limits the wait for that connection.
func (tx *Tx) OnOtherConn(ctx context.Context, fn func(conn IdleConn)) error {
	conn, err := tx.db.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	return tx.db.onDriverConn(conn, func(driverConn any) error {
		fn(IdleConn{Tx: tx, TxBackend: cmp.Or(tx.backendID.Load(), unknownBackend), driverConn: driverConn})

		return nil
	})
}

// unknownBackend is the [IdleConn].TxBackend of a transaction whose id on the server is unknown.
const unknownBackend = -1

// backendIDs maps a driver's connection to its id on the server. It has only connections that have had an exposed
// transaction.
type backendIDs struct {
	mu  sync.Mutex
	ids map[any]int64
}

func (b *backendIDs) get(driverConn any) (id int64, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	id, ok = b.ids[driverConn]

	return id, ok
}

// put adds an id. The pool does not tell when it closes a connection, so the map collects outdated entries. put empties
// the map when it is much larger than openConns, the number of the pool's open connections.
func (b *backendIDs) put(driverConn any, id int64, openConns int) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.ids == nil || len(b.ids) > 2*openConns+16 {
		b.ids = make(map[any]int64)
	}

	b.ids[driverConn] = id
}
