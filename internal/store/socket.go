package store

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/store/silence"
)

// socketEngine is an engine that can find the socket of a driver's connection. Socket may return nil.
type socketEngine interface {
	Socket(driverConn any) net.Conn
}

// watchSocket has a connection closed if its host vanishes, from now until the connection's end. A watch for only one
// transaction would miss pgx's ping of an idle connection, which precedes the transaction. The result may be nil.
func (db *DB) watchSocket(conn *sqlx.Conn) (w *silence.Watch) {
	if engine, ok := db.Engine.(socketEngine); ok {
		_ = db.onDriverConn(conn, func(driverConn any) error { // a closed connection needs no watch
			w = silence.Of(engine.Socket(driverConn), db.Timing.Unanswered, db.logVanished)

			return nil
		})
	}

	return w
}

// HasVanished reports whether the inbox has closed the connection because the server's host no longer answered.
func (tx *Tx) HasVanished() bool { return tx.socket.HasClosed() }

// vanishedLog returns the function that logs such a close, at most once a minute. It does not keep db in memory.
func (db *DB) vanishedLog() func(error) {
	var loggedAt atomic.Int64

	logger, fields := db.Settings.Logger, db.logFields()

	return func(cause error) {
		last, now := loggedAt.Load(), time.Now()
		if now.Sub(time.Unix(last, 0)) >= time.Minute && loggedAt.CompareAndSwap(last, now.Unix()) {
			advice.VanishedHost.Log(logger, cause, fields)
		}
	}
}
