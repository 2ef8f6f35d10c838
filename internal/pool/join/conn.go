package join

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"github.com/watermill-inbox/inbox/internal/pool/bypass"
	"github.com/watermill-inbox/inbox/internal/pool/session"
	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// conn is a virtual connection. Its first statement outside a handler takes a real connection, which it keeps until it
// returns to the virtual pool. So a sql.Conn keeps its session state.
type conn struct {
	driver  *Driver
	real    *sql.Conn // nil until a statement needs it
	tx      *tx       // the user's open transaction, or nil
	uses    int       // how often the connection has returned to the virtual pool
	session connSession

	// Set while a handler's goroutine has borrowed the real connection, see [bypass.Statement.Borrow].
	giveBack func()
	backend  int64 // the server's id of the real connection, or 0
}

// runner runs statements. It is a real connection, a real transaction or a real prepared statement.
type runner interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return (&stmt{conn: c, query: query}).ExecContext(ctx, args)
}

func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return (&stmt{conn: c, query: query}).QueryContext(ctx, args)
}

// CheckNamedValue leaves the conversion of arguments to the real driver.
func (*conn) CheckNamedValue(*driver.NamedValue) error { return nil }

// Ping uses the handler's connection if ctx has a handler, because the pool may have no second connection.
func (c *conn) Ping(ctx context.Context) error {
	route, err := c.route(ctx)

	switch {
	case err != nil:
		return err
	case route.Scope != nil:
		return route.Scope.Use(ctx, func() error { return route.Scope.Tx().Conn.PingContext(ctx) })
	default:
		return c.withRealConn(ctx, route, func() error { return c.real.PingContext(ctx) })
	}
}

func (c *conn) route(ctx context.Context) (Route, error) {
	if c.tx != nil {
		return c.driver.Route(ctx, &c.tx.route)
	}

	route, err := c.driver.Route(ctx, nil)
	c.session.noteResult(err)
	if err != nil {
		return route, err
	}

	return c.session.steer(route), nil
}

// beforeJoined is called before a statement in a handler's transaction. The first statement that may write counts as a
// change to the database session (see [connSession]), and any later statement may be meant to undo that change.
// beforeJoined reports whether this is such a later statement. If so, the caller passes the statement's error to
// [connSession.noteResult].
func (c *conn) beforeJoined(query *sqltext.Statement) (mayUndo bool) {
	if c.tx != nil {
		return false
	}

	mayUndo = c.session.changed
	if !mayUndo && !query.PlainRead {
		c.session.noteChange()
	}

	return mayUndo
}

// withRealConn takes a real connection if c has none, and calls fn. Like the pool, it skips idle connections that are
// broken.
func (c *conn) withRealConn(ctx context.Context, route Route, fn func() error) (err error) {
	if c.real != nil {
		return fn()
	}

	// Each idle connection may be broken, so try once more than there are idle connections.
	for idle := c.driver.pool.Stats().Idle; ; idle-- {
		err = c.takeReal(ctx, route.Bypass)
		if c.real == nil {
			return err
		}

		if err == nil {
			err = fn()
		}

		if idle <= 0 || !errors.Is(err, driver.ErrBadConn) {
			return err
		}

		c.releaseReal()
	}
}

// takeReal sets c.real. borrower is nil unless a handler's goroutine is calling.
func (c *conn) takeReal(ctx context.Context, borrower *bypass.Statement) (err error) {
	connect := func(ctx context.Context) (err error) {
		c.real, err = c.driver.pool.Conn(ctx)

		return err
	}

	if borrower == nil {
		return connect(ctx)
	}

	pool := bypass.Pool{Size: c.driver.pool.Stats().MaxOpenConnections, Connect: connect}
	c.giveBack, err = borrower.Borrow(ctx, pool)
	if err == nil {
		c.backend, err = borrower.BackendID(ctx, c.real)
	}

	return err
}

func (c *conn) releaseReal() {
	if c.real != nil {
		_ = c.real.Close() // fails only if database/sql has already discarded it
	}

	if c.giveBack != nil {
		c.giveBack()
	}

	c.real = nil
	c.giveBack = nil
	c.backend = 0
}

// IsValid is called by database/sql whenever the connection returns to the virtual pool.
func (c *conn) IsValid() bool {
	c.uses++
	c.session.end()
	c.releaseReal()

	return true
}

// ResetSession is called by database/sql before it reuses the connection. If this method did not exist, database/sql
// would discard the connection when a transaction's context ends.
func (c *conn) ResetSession(context.Context) error {
	c.driver.limit.move()

	return nil
}

func (c *conn) Close() error {
	c.session.end()
	c.releaseReal()

	return nil
}

// connSession tracks a virtual connection's statements in a handler's transaction, until the connection returns to the
// virtual pool. Only a sql.Conn has several statements in that time. Its user expects them to share a database session,
// and may change that session and change it back.
type connSession struct {
	scope   *session.Scope // nil before the first statement that joins a handler
	changed bool           // a statement may have changed the session, and is counted in store.Tx.Leftovers
	failed  bool           // a later statement has failed, and may have been meant to undo the change
}

// steer remembers the scope of a statement that joins a handler's transaction. It sends a later statement without a
// handler's context to the same scope while that handler runs. It keeps a route that asks for the pool on purpose, or
// that reports writes.
func (cs *connSession) steer(route Route) Route {
	switch {
	case route.Scope != nil && (cs.scope == nil || cs.scope.Tx() != route.Scope.Tx()):
		*cs = connSession{scope: route.Scope}
	case route.Scope != nil:
		cs.scope = route.Scope
	case cs.scope != nil && cs.scope.IsOpen() && !route.Detached && route.OnWrite == nil:
		return Route{Scope: cs.scope}
	}

	return route
}

func (cs *connSession) noteChange() {
	cs.changed = true
	cs.scope.Tx().Leftovers.Add(1)
}

func (cs *connSession) noteResult(err error) {
	if cs.changed && err != nil {
		cs.failed = true
	}
}

// end is called when the connection returns to the virtual pool. It assumes that the user has undone any change, unless
// a statement has failed. After such a failure, the change stays in store.Tx.Leftovers. The real connection is then
// closed after the transaction, instead of passing its state to the pool's next user.
func (cs *connSession) end() {
	if cs.changed && !cs.failed {
		cs.scope.Tx().Leftovers.Add(-1)
	}

	*cs = connSession{}
}

// tx is a transaction that the user has begun: a savepoint under a handler, otherwise a real transaction.
type tx struct {
	conn     *conn
	route    Route
	real     *sql.Tx             // under a handler, the handler's transaction
	ender    driver.Tx           // the savepoint, or real
	prepared map[*stmt]*sql.Stmt // statements that were prepared in this transaction
}

func (c *conn) Begin() (driver.Tx, error) { return c.BeginTx(context.Background(), driver.TxOptions{}) }

func (c *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	if c.tx != nil {
		return nil, errors.New("inbox: the connection already has a transaction")
	}

	route, err := c.route(ctx)
	if err != nil {
		return nil, err
	}

	t := &tx{conn: c, route: route, prepared: make(map[*stmt]*sql.Stmt)}
	level := sql.IsolationLevel(opts.Isolation)

	if route.Scope != nil {
		t.route.Scope, err = route.Scope.Begin(ctx, level)
		t.real = route.Scope.Tx().SQL.Tx
		t.ender = t.route.Scope
	} else {
		err = c.withRealConn(ctx, route, func() (err error) {
			t.real, err = c.real.BeginTx(ctx, &sql.TxOptions{Isolation: level, ReadOnly: opts.ReadOnly})
			t.ender = t.real

			return err
		})
	}

	if err != nil {
		return nil, err
	}

	c.tx = t

	return t, nil
}

func (t *tx) Commit() error {
	if err := t.leave(); err != nil {
		return errors.Join(err, t.ender.Rollback())
	}

	return t.ender.Commit()
}

func (t *tx) Rollback() error {
	_ = t.leave() // the rollback undoes whatever has failed

	return t.ender.Rollback()
}

// leave detaches the transaction from its connection, and closes its statements.
func (t *tx) leave() (err error) {
	t.conn.tx = nil

	for s := range t.prepared {
		err = errors.Join(err, t.closeStmt(s))
	}

	return err
}

func (t *tx) prepare(ctx context.Context, s *stmt) error {
	return t.use(ctx, func() error {
		prepared, err := t.real.PrepareContext(ctx, s.query) //nolint:sqlclosecheck // closeStmt closes it
		if err == nil {
			t.prepared[s] = prepared
		}

		return err
	})
}

func (t *tx) closeStmt(s *stmt) error {
	prepared, ok := t.prepared[s]
	if !ok {
		return nil
	}

	delete(t.prepared, s)

	return t.use(context.Background(), prepared.Close)
}

// use calls fn with exclusive use of the real connection.
func (t *tx) use(ctx context.Context, fn func() error) error {
	if t.route.Scope == nil {
		return fn()
	}

	return t.route.Scope.Use(ctx, fn)
}
