package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jmoiron/sqlx"
)

// Session is a connection of the pool.
type Session struct {
	Conn   *sqlx.Conn
	Tables Tables
	Server *atomic.Value // the engine's description of the server, shared by all sessions of the inbox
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

func (db *DB) sessionOn(conn *sqlx.Conn) Session {
	return Session{Conn: conn, Tables: db.Tables, Server: db.server}
}

func (db *DB) isBackendLost(err error) bool {
	proxied, ok := db.Engine.(Proxied)

	return ok && proxied.IsBackendLost(err)
}

// inSession runs statements that precede a transaction.
func (db *DB) inSession(ctx context.Context, fn func(s Session) error) error {
	conn, err := db.connect(ctx)
	if err == nil {
		err = fn(db.sessionOn(conn))
		_ = conn.Close()
	} else if _, all := db.poolInUse(); all {
		err = fmt.Errorf("%w: %w", ErrPoolInUse, err)
	}

	if err == nil || errors.Is(err, ErrUnsafeSetup) {
		return err
	}

	return fmt.Errorf("%w: %w", errNoTransaction, err)
}

// Leftovers counts the locks and settings that a transaction may leave in its connection's session. The pool's next user
// must not inherit them, so [Tx.End] closes a connection that has leftovers. It is safe for concurrent use.
type Leftovers struct {
	count           atomic.Int32
	unlessCommitted atomic.Bool
}

// Add counts n more leftovers. A negative n reports leftovers that have been removed from the session.
func (l *Leftovers) Add(n int) { l.count.Add(int32(n)) }

// AddUnlessCommitted records a change that the handler is trusted to undo if its transaction commits. In a failed
// transaction, the inbox may have refused the statement that undoes the change.
func (l *Leftovers) AddUnlessCommitted() { l.unlessCommitted.Store(true) }

// Remain reports whether the session may still have leftovers after the transaction.
func (l *Leftovers) Remain(committed bool) bool {
	return l.count.Load() > 0 || !committed && l.unlessCommitted.Load()
}

// restoration is a list of statements that undo session settings, the latest first.
type restoration struct {
	statement string
	next      *restoration
}

// RestoreWith makes End run a statement after the transaction, to undo a session setting.
func (tx *Tx) RestoreWith(statement string) {
	tx.restore.Store(&restoration{statement, tx.restore.Load()})
}

const restoreTimeout = 2 * time.Second

// restoreSession runs the statements of RestoreWith, and reports whether the connection can be reused. A statement may commit, so
// they only run if the transaction is known to have ended: database/sql's own rollback may not have been sent yet.
func (tx *Tx) restoreSession(ended bool) bool {
	r := tx.restore.Load()
	if r == nil || !ended {
		return r == nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
	defer cancel()

	for ; r != nil; r = r.next {
		if _, err := tx.Conn.ExecContext(ctx, r.statement); err != nil {
			return false
		}
	}

	return true
}
