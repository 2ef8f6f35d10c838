package store

import (
	"context"
	"database/sql"
	"errors"

	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// MemoryEngine is an engine whose database may be in memory. Such a database is lost with its connection, so the end of
// a context must not close that connection.
type MemoryEngine interface {
	// IsInMemory reports whether the database is in memory. It does not wait for other connections. If in doubt, the
	// result is false.
	IsInMemory(ctx context.Context, conn *sql.Conn) bool
}

// isInMemory reports whether the database is in memory. It asks the engine only once.
func (db *DB) isInMemory(ctx context.Context, conn *sql.Conn) bool {
	engine, ok := db.Engine.(MemoryEngine)
	if !ok {
		return false
	}

	db.asksMemory.Do(func() { db.inMemory = engine.IsInMemory(context.WithoutCancel(ctx), conn) })

	return db.inMemory
}

// beginSQL begins a transaction that is rolled back when ctx ends. If the database is in memory, beginSQL arranges that
// rollback itself, because database/sql would also close a connection of mattn/go-sqlite3.
func (tx *Tx) beginSQL(ctx context.Context, opts *sql.TxOptions) (err error) {
	if !tx.inMemory || ctx.Done() == nil {
		tx.SQL, err = tx.Conn.BeginTxx(ctx, opts)

		return err
	}

	tx.SQL, err = tx.Conn.BeginTxx(context.WithoutCancel(ctx), opts)
	if err != nil {
		return err
	}

	forget := context.AfterFunc(ctx, func() { _ = tx.SQL.Rollback() })
	tx.stopInterrupter = func() { forget() } // SQLite has no other interrupter

	return nil
}

// withGrace runs a statement. In the inbox's own transactions on an in-memory database, it interrupts the statement
// only 250 ms ([lateness]) after ctx has ended, because some versions of modernc.org/sqlite give up a connection after
// an interruption.
func (tx *Tx) withGrace(ctx context.Context, run func(ctx context.Context) error) error {
	if !tx.hasGrace || ctx.Done() == nil || ctx.Err() != nil {
		return run(ctx)
	}

	extended, interrupt := context.WithCancel(context.WithoutCancel(ctx))
	defer interrupt()

	forget := context.AfterFunc(ctx, func() {
		timing.Sleep(extended, lateness)
		interrupt()
	})
	defer forget()

	err := run(extended)

	cutShort := errors.Is(err, context.Canceled) || errors.Is(err, sql.ErrTxDone)
	if cutShort && ctx.Err() != nil { // return ctx's own error, so that callers can tell a deadline from a cancellation
		return statementError{ctx.Err()}
	}

	return err
}
