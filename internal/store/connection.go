package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/jmoiron/sqlx"
)

// Begin begins a transaction without the [Limits] of the inbox's own transactions.
func (db *DB) Begin(ctx context.Context, opts *sql.TxOptions) (*Tx, error) {
	return db.begin(ctx, opts, nil)
}

// errNoTransaction wraps the reason why a transaction did not begin. That is never the fault of an event.
var errNoTransaction = errors.New("cannot begin a transaction")

// ErrPoolInUse means that the pool has no free connection. Handlers may be the cause: a handler that uses the pool
// besides its transaction needs a second connection.
var ErrPoolInUse = errors.New("all connections of the pool are in use, " +
	"perhaps by handlers that do not use their transaction")

// poolInUse returns how many connections the pool may have, and whether all of them are in use. The pool also counts a
// connection as in use while it waits for a silent server to accept it, but that is an outage.
func (db *DB) poolInUse() (size int, all bool) {
	pool := db.Pool.Stats()
	size = pool.MaxOpenConnections
	inUse := pool.InUse - int(db.hungConnects.Load())

	return size, size > 0 && inUse >= size
}

// begin takes a connection and begins a transaction on it. After a restart of the server or a failover, all idle
// connections of the pool may be broken, so begin tries as many connections as were idle, and then a new connection.
func (db *DB) begin(ctx context.Context, opts *sql.TxOptions, limits *Limits) (*Tx, error) {
	shard, err := db.pinnedShard(ctx, limits)
	if err != nil {
		return nil, err
	}

	db.prepare(ctx)

	pool := db.Pool.Stats()
	inboxOwnsTx := limits != nil

	connect := db.connect
	if inboxOwnsTx {
		connect = db.connectForInbox
	}

	// Note the pool's waits so far, so that Tx.BlocksPool can tell whether anybody waits behind this transaction.
	waits := db.serviceWaits(pool)
	if !isFull(pool) {
		db.gate.endedWaits.Store(waits)
	}

	firstInQueue := isFull(pool) && waits == db.gate.endedWaits.Load()

	for tries := pool.Idle; ; tries-- {
		conn, err := connect(ctx)
		if err != nil {
			if size, all := db.poolInUse(); all {
				err = fmt.Errorf("%w, which has %d: %w", ErrPoolInUse, size, err)
			}

			return nil, fmt.Errorf("%w: %w", errNoTransaction, err)
		}

		// If only this call has waited, perhaps for a heartbeat's connection, that wait is over. Add it to the waits
		// that Tx.BlocksPool ignores.
		if firstInQueue && db.serviceWaits(db.Pool.Stats()) == waits+1 {
			waits++
			firstInQueue = false
		}

		tx, err := db.beginOn(ctx, conn, shard, opts, limits)
		if err == nil {
			tx.poolWaits = waits
		}

		// Another connection does not help if a proxy drops prepared statements or has lost its server.
		blameConn := errors.Is(err, errNoTransaction) && !errors.Is(err, errUnprepared) && !db.isBackendLost(err)
		if !blameConn || tries <= 0 || ctx.Err() != nil {
			return tx, err
		}
	}
}

// beginOn begins a transaction on a connection. If that fails, it returns the connection to the pool or closes it.
func (db *DB) beginOn(
	ctx context.Context, conn *sqlx.Conn, shard string, opts *sql.TxOptions, limits *Limits,
) (tx *Tx, err error) {
	tx = &Tx{Connection: db.connectionOf(conn), Shard: shard, db: db}
	tx.stopInterrupter = db.interruptIfLate(ctx, conn)
	tx.inMemory = db.isInMemory(ctx, conn.Conn)

	inboxOwnsTx := limits != nil
	if inboxOwnsTx {
		tx.ShardKey = limits.ShardKey
		tx.hasGrace = tx.inMemory
	}

	err = db.detectDriver(conn)
	if proxied, ok := db.Engine.(Proxied); ok && err == nil {
		opts, err = proxied.PrepareSession(ctx, tx, opts, limits)
	}

	if err == nil {
		err = tx.beginSQL(ctx, opts)
	}

	if err == nil {
		err = db.Engine.SetUpTx(ctx, tx, limits)
	}

	if err != nil {
		return nil, tx.abandon(ctx, err)
	}

	return tx, nil
}

// abandon gives up the connection of a transaction that could not be begun or set up, and explains the error.
func (tx *Tx) abandon(ctx context.Context, err error) error {
	db := tx.db
	conn := tx.Conn
	begun := tx.SQL != nil
	cancelledInMemory := tx.inMemory && ctx.Err() != nil

	switch meaning := db.Engine.ClassifyError(err); {
	case errors.Is(err, ErrUnsafeSetup) && !begun:
		_ = conn.Close()

		tx.stopInterrupter()

		return err
	case errors.Is(err, ErrNotMigrated), errors.Is(err, ErrUnsafeSetup):
		tx.End(err)

		return err
	case begun && (meaning == Conflict || meaning == Locked || cancelledInMemory):
		// The connection is intact, so it returns to the pool.
		tx.End(err)

		return fmt.Errorf("%w: %w", errNoTransaction, err)
	case begun:
		_ = tx.SQL.Rollback()

		// The connection works and the error is unknown, so the server has not understood the set-up statement.
		if meaning == Other && !db.isBroken(conn) && ctx.Err() == nil {
			err = fmt.Errorf("the server does not support the dialect %s: %w", db.Engine.Name(), err)
		}
	}

	db.discard(conn)
	tx.stopInterrupter()

	return fmt.Errorf("%w: %w", errNoTransaction, err)
}

// connect returns a connection of the pool. It returns when ctx ends, even if the driver ignores ctx while it connects.
func (db *DB) connect(ctx context.Context) (*sqlx.Conn, error) {
	d := db.driver.Load()

	obeysContext := d != nil && d.Known && !d.WaitsForServer
	if ctx.Done() == nil || obeysContext {
		return db.Pool.Connx(ctx)
	}

	type result struct {
		conn *sqlx.Conn
		err  error
	}

	connected := make(chan result, 1)

	go func() {
		conn, err := db.Pool.Connx(ctx)
		connected <- result{conn, err}
	}()

	select {
	case r := <-connected:
		return r.conn, r.err
	case <-ctx.Done():
	}

	release := func(r result) {
		if r.err == nil {
			_ = r.conn.Close()
		}
	}

	select {
	case r := <-connected: // a wait for a free connection ends with ctx
		release(r)
	case <-time.After(lateness): // the driver is still connecting, so release its connection in the background
		db.hungConnects.Add(1)

		go func() {
			defer db.hungConnects.Add(-1)

			release(<-connected)
		}()
	}

	return nil, ctx.Err()
}

// Connection is a connection of the pool, with the inbox's data that an engine needs to run statements on it.
type Connection struct {
	Conn   *sqlx.Conn
	Tables Tables
	Server *atomic.Value // the engine's description of the server, shared by all connections of the inbox
}

// Proxied is an engine whose server may be a proxy in front of other servers.
type Proxied interface {
	// PrepareSession runs before a transaction begins, and returns the options to begin it with.
	PrepareSession(ctx context.Context, tx *Tx, opts *sql.TxOptions, limits *Limits) (*sql.TxOptions, error)
	// IsBackendLost reports whether the proxy has lost the connection that had the transaction.
	IsBackendLost(err error) bool
	// Redact removes the statement and its arguments, which the proxy quotes, from an error.
	Redact(err error) error
}

// ErrUnsafeSetup means that the database is set up in a way that would break the guarantees. It is not an outage.
var ErrUnsafeSetup = errors.New("unsafe database set-up")

func (db *DB) connectionOf(conn *sqlx.Conn) Connection {
	return Connection{Conn: conn, Tables: db.Tables, Server: db.server}
}

func (db *DB) isBackendLost(err error) bool {
	proxied, ok := db.Engine.(Proxied)

	return ok && proxied.IsBackendLost(err)
}

// withConnection calls fn with a connection outside any transaction. Every error but [ErrUnsafeSetup] counts as a
// failure to begin a transaction.
func (db *DB) withConnection(ctx context.Context, fn func(conn Connection) error) error {
	conn, err := db.connectForInbox(ctx)
	if err == nil {
		err = fn(db.connectionOf(conn))
		_ = conn.Close()
	} else if _, all := db.poolInUse(); all {
		err = fmt.Errorf("%w: %w", ErrPoolInUse, err)
	}

	if err == nil || errors.Is(err, ErrUnsafeSetup) {
		return err
	}

	return fmt.Errorf("%w: %w", errNoTransaction, err)
}

// isBroken asks the driver whether it has given up a connection. The transaction's error does not tell: errors differ
// between drivers, and the handler may have replaced the driver's error.
func (db *DB) isBroken(conn *sqlx.Conn) bool {
	ctx, cancel := context.WithTimeout(context.Background(), lateness)
	defer cancel()

	err := db.onDriverConn(conn, func(driverConn any) error {
		if resetter, ok := driverConn.(driver.SessionResetter); ok {
			return resetter.ResetSession(ctx)
		}

		return nil
	})

	return err != nil
}

// hangUpEngine is an engine that has to act on a connection before the connection is discarded.
type hangUpEngine interface {
	HangUp(ctx context.Context, driverConn any)
}

// discard closes a connection instead of returning it to the pool.
func (db *DB) discard(conn *sqlx.Conn) {
	_ = db.onDriverConn(conn, func(driverConn any) error {
		if e, ok := db.Engine.(hangUpEngine); ok {
			ctx, cancel := context.WithTimeout(context.Background(), lateness)
			defer cancel()

			e.HangUp(ctx, driverConn)
		}

		return driver.ErrBadConn // makes database/sql close the connection
	})
	_ = conn.Close()
}

// lateness is how long a driver may take to return after the end of its context.
const lateness = 250 * time.Millisecond

// interruptIfLate closes the connection if it is still in use shortly after ctx has ended, which ends a waiting
// statement. A driver knows only the statement's own context, which may never end. lib/pq even ignores that context's
// end and waits until TCP gives up, which never happens if only the server process is frozen.
func (db *DB) interruptIfLate(ctx context.Context, conn *sqlx.Conn) (stop func()) {
	if ctx.Done() == nil {
		return func() {}
	}

	var interrupter io.Closer

	_ = db.onDriverConn(conn, func(driverConn any) error {
		interrupter = db.Engine.Interrupter(driverConn)

		return nil
	})

	if interrupter == nil {
		return func() {}
	}

	interrupted := make(chan struct{})
	returned := make(chan struct{})
	forget := context.AfterFunc(ctx, func() {
		defer close(interrupted)

		select {
		case <-time.After(lateness):
			_ = interrupter.Close()
		case <-returned:
		}
	})

	return func() {
		close(returned)

		prevented := forget()
		if !prevented { // wait, so that the interrupter cannot close the connection under its next user
			<-interrupted
		}
	}
}

// errPoolClosed is the error of a closed [sql.DB], which database/sql does not export.
var errPoolClosed = func() error {
	db := sql.OpenDB(noConnector{})
	_ = db.Close()

	return db.PingContext(context.Background())
}()

// IsPoolClosed reports whether an operation has failed because the user has closed the pool.
func IsPoolClosed(err error) bool { return errors.Is(err, errPoolClosed) }

type noConnector struct{ driver.Connector }
