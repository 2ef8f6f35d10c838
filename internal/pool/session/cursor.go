package session

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// Result is the result of a query. Both methods free the connection, and return the query's error.
type Result interface {
	// Buffer reads the remaining rows into memory.
	Buffer() error
	// Discard drops the remaining rows.
	Discard() error
}

// Cursor serialises the use of a [Result], which streams until another statement needs the connection.
//
// [Scope.Query] opens the result, which then occupies the connection as Session.cursor. The user's code gets each row
// through [Cursor.Read]. finish frees the connection: after the last row, after Close, or when bufferResult has read
// the remaining rows into memory for the sake of another statement.
type Cursor struct {
	statement statement
	result    Result
	err       error

	// Drivers end the transaction when the context of an open result ends. So the driver gets a context of its own,
	// which ends only while a caller waits for the server. A deferred cancel that runs before a deferred Close is then
	// harmless.
	waiting   atomic.Bool        // a caller is waiting for the server
	interrupt context.CancelFunc // ends the driver's context; nil if the statement's context cannot end
	unwatch   func() bool        // stops watching the statement's context
	draining  *time.Timer        // see drainLimit
}

// Query calls send with exclusive use of the connection. send runs query with the context that it gets, and opens
// result.
func (sc *Scope) Query(
	ctx context.Context, query *sqltext.Statement, args []any, result Result, send func(context.Context) error,
) (*Cursor, error) {
	s := sc.session

	if err := s.lock(); err != nil {
		return nil, err
	}
	defer s.mu.Unlock()

	const forInTx = false
	if err := sc.awaitTurn(ctx, forInTx); err != nil {
		return nil, err
	}

	st, err := sc.start(ctx, query, args)
	if err != nil {
		return nil, err
	}

	c := &Cursor{statement: st, result: result}
	driverCtx := ctx

	c.waiting.Store(true)
	defer c.waiting.Store(false)

	if ctx.Done() != nil {
		driverCtx, c.interrupt = context.WithCancel(context.WithoutCancel(ctx))
		c.unwatch = context.AfterFunc(ctx, func() {
			if c.waiting.Load() {
				c.interrupt()
			}
		})
	}

	if err := send(driverCtx); err != nil {
		return nil, c.finish(err)
	}

	s.cursor = c
	s.noteUse()

	return c, nil
}

// Read calls read with exclusive use of the result and the connection. read reports whether the result has freed the
// connection, and if so the query's error. After an error, Read only returns that error.
func (c *Cursor) Read(read func() (done bool, err error)) error {
	s := c.statement.scope.session

	if err := s.lock(); err != nil {
		return err
	}
	defer s.mu.Unlock()

	if c.err != nil {
		return c.err
	}

	c.startWaiting()
	defer c.waiting.Store(false)

	done, err := read()
	if s.cursor != c { // the result has already freed the connection, so read has used only its buffer
		return err
	}

	if done {
		return c.finish(err)
	}

	s.noteUse()

	return err
}

// drainLimit is how long the rest of a result may be read after its context has ended. Interrupting the driver at once
// would cost the whole transaction.
const drainLimit = 5 * time.Second

// startWaiting is called before a wait for the server, and makes sure that the statement's context can end the wait.
func (c *Cursor) startWaiting() {
	switch {
	case c.statement.ctx.Err() == nil:
		c.waiting.Store(true)
	case c.draining == nil:
		c.draining = time.AfterFunc(drainLimit, c.interrupt)
	}
}

// bufferResult frees the connection from an open result.
func (s *Session) bufferResult() {
	if c := s.cursor; c != nil {
		c.startWaiting()
		_ = c.finish(c.result.Buffer()) // the next Read returns it
	}
}

// finish is called when the result has freed the connection.
func (c *Cursor) finish(err error) error {
	c.statement.scope.session.cursor = nil

	if c.interrupt != nil {
		c.unwatch()
		c.interrupt()
	}

	err = c.statement.finish(err)
	if c.err == nil {
		c.err = err
	}

	return err
}
