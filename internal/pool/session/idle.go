package session

import "github.com/watermill-inbox/inbox/internal/store"

// readAheadRows is how many rows of an open result are buffered to free the connection. The server is not idle while it
// sends a longer result.
const readAheadRows = 100_000

// readAheader is a [Result] that can buffer a part of its rows.
type readAheader interface {
	// ReadAhead buffers rows until limit of them are unread, and reports whether the result has freed the connection.
	ReadAhead(limit int) (done bool, err error)
}

// IfIdle calls fn with exclusive use of the connection, unless the handler is using it. fn must not write.
func (s *Session) IfIdle(fn func(conn store.IdleConn)) {
	if !s.mu.TryLock() {
		return
	}
	defer s.mu.Unlock()

	if s.readAhead(); s.cursor == nil {
		s.tx.IfIdle(s.exposed.Load(), fn)
	}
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

	if done, err := result.ReadAhead(readAheadRows); done || err != nil {
		_ = c.finish(err) // the next Read returns it
	}
}
