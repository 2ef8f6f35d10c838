package session

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// The inbox's background work uses the transaction's connection while the handler does not: KeepAlive pings the server,
// and InspectLocks looks for lock waits. Neither waits for Session.mu, which a running statement holds. An open result
// occupies the connection too, so they first try to read its rows into memory.

// readAheadRows is how many rows of an open result are buffered to free the connection. A longer result needs no ping,
// because the server is not idle while it sends the rest.
const readAheadRows = 100_000

// readAheader is a [Result] that can buffer a part of its rows.
type readAheader interface {
	// ReadAhead buffers rows until limit of them are unread, and reports whether the result has freed the connection.
	ReadAhead(limit int) (done bool, err error)
}

// KeepAlive pings the server to restart its limit for idle transactions, so that this limit only ends the transactions
// of vanished hosts. It reports whether the ping was impossible because user code has the sql.Tx itself. A running
// statement needs no ping.
func (s *Session) KeepAlive(timeout time.Duration) (prevented bool) {
	limiter, ok := s.dialect.(store.IdleLimiter)
	if !ok || !s.mu.TryLock() {
		return false
	}
	defer s.mu.Unlock()

	pinged := s.ifIdleLocked(func(conn store.IdleConn) {
		ctx, cancel := context.WithTimeout(s.ctx, timeout)
		defer cancel()

		_ = limiter.Ping(ctx, conn) // the next statement reports a broken connection
	})

	return !pinged && s.exposed.Load()
}

// InspectLocks calls fn with the transaction's connection, unless the handler is using it. If user code has the
// transaction itself, fn may get another connection instead. The error means that the pool had none before ctx ended.
// fn must not write.
func (s *Session) InspectLocks(ctx context.Context, fn func(conn store.IdleConn)) error {
	called := s.ifIdle(fn)
	if called || !s.exposed.Load() {
		return nil
	}

	return s.tx.OnOtherConn(ctx, fn)
}

// ifIdle calls fn with exclusive use of the connection, unless the handler may be using it, and reports whether fn was
// called.
func (s *Session) ifIdle(fn func(conn store.IdleConn)) (called bool) {
	if !s.mu.TryLock() {
		return false
	}
	defer s.mu.Unlock()

	return s.ifIdleLocked(fn)
}

// ifIdleLocked is like [Session.ifIdle], but the caller holds s.mu.
func (s *Session) ifIdleLocked(fn func(conn store.IdleConn)) (called bool) {
	s.readAhead()

	return s.cursor == nil && s.tx.IfIdle(s.exposed.Load, fn)
}

func (s *Session) readAhead() {
	c := s.cursor
	if c == nil {
		return
	}

	result, ok := c.result.(readAheader)
	if !ok {
		return
	}

	c.startWaiting()
	defer c.waiting.Store(false)

	done, err := result.ReadAhead(readAheadRows)
	if done || err != nil {
		_ = c.finish(err) // the next Read returns it
	}
}
