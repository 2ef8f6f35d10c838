package inboxtest

// This file wraps a database driver for the inbox of an Env. The wrapper asks [faults] before each statement and each
// commit whether that call must fail, and otherwise passes it on.

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
)

// connector takes its connections from another pool, so it needs to know neither the driver nor the address.
type connector struct {
	pool   *sql.DB
	faults *faults
}

func (c connector) Driver() driver.Driver { return c.pool.Driver() }

func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	taken, err := c.pool.Conn(ctx)
	if err != nil {
		return nil, err
	}

	wrapped := &conn{connector: c, taken: taken}

	err = taken.Raw(func(driverConn any) (err error) {
		var ok bool
		wrapped.inner, ok = driverConn.(innerConn)
		if !ok {
			err = fmt.Errorf("inboxtest: %T lacks methods that take a context", driverConn)
		}

		return err
	})
	if err != nil {
		return nil, errors.Join(err, taken.Close())
	}

	return wrapped, nil
}

// innerConn has the methods that current drivers implement.
type innerConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
}

// conn is a connection that fails on demand, see [faults]. It keeps using the driver's connection after sql.Conn.Raw
// has returned. That is safe, because nobody else gets the connection until Close returns it to its pool.
type conn struct {
	connector

	taken *sql.Conn
	inner innerConn

	ranHandler      bool // the handler has run in the current transaction
	begunForMessage bool // the current transaction began with a message's context
}

func (c *conn) Close() error { return c.taken.Close() }

// Unwrap lets the inbox recognise the driver.
func (c *conn) Unwrap() driver.Conn { return c.inner }

// Raw is called by pgxinbox each time it uses the connection, which counts as a statement. Raw returns nil to make that
// statement fail.
func (c *conn) Raw() driver.Conn {
	if err := c.faults.onStatement(c, "a call of pgx"); err != nil {
		return nil
	}

	return c.inner
}

func (c *conn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

func (c *conn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	if err := c.faults.onStatement(c, query); err != nil {
		return nil, err
	}

	inner, err := c.inner.PrepareContext(ctx, query)
	if err != nil {
		return nil, err
	}

	return stmt{inner, query, c}, nil
}

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if query == startOfHandler {
		c.faults.enter(c)

		return driver.RowsAffected(0), nil
	}

	if err := c.faults.onExecution(ctx, c, query); err != nil {
		return nil, err
	}

	return c.inner.ExecContext(ctx, query, args)
}

func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.faults.onExecution(ctx, c, query); err != nil {
		return nil, err
	}

	return c.inner.QueryContext(ctx, query, args)
}

func (c *conn) CheckNamedValue(v *driver.NamedValue) error {
	if checker, ok := c.inner.(driver.NamedValueChecker); ok {
		return checker.CheckNamedValue(v)
	}

	return driver.ErrSkip
}

func (c *conn) Begin() (driver.Tx, error) { return c.BeginTx(context.Background(), driver.TxOptions{}) }

func (c *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	inner, err := c.inner.BeginTx(ctx, opts)
	if err != nil {
		return nil, err
	}

	c.ranHandler = false
	c.begunForMessage = isOfMessage(ctx)

	return tx{inner, c}, nil
}

// stmt fails on demand each time it is executed.
type stmt struct {
	driver.Stmt

	query string
	conn  *conn
}

func (s stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if err := s.conn.faults.onExecution(ctx, s.conn, s.query); err != nil {
		return nil, err
	}

	return s.Stmt.(driver.StmtExecContext).ExecContext(ctx, args)
}

func (s stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	if err := s.conn.faults.onExecution(ctx, s.conn, s.query); err != nil {
		return nil, err
	}

	return s.Stmt.(driver.StmtQueryContext).QueryContext(ctx, args)
}

type tx struct {
	inner driver.Tx
	conn  *conn
}

// Commit rolls back if the commit is to be refused, as servers do.
func (t tx) Commit() error {
	err := t.conn.faults.onCommit(t.conn)
	switch {
	case err == nil:
		return t.inner.Commit()
	case errors.Is(err, errAnswerLost):
		return errors.Join(t.inner.Commit(), err)
	default:
		t.conn.faults.inspect(t.conn)

		return errors.Join(err, t.inner.Rollback())
	}
}

func (t tx) Rollback() error {
	t.conn.faults.onRollback(t.conn)

	return t.inner.Rollback()
}

// inside is a connector whose only connection is the handler's. A sql.DB on it reads inside the handler's open
// transaction, see [faults.inspect].
type inside struct{ *conn }

func (i inside) Connect(context.Context) (driver.Conn, error) { return i, nil }
func (inside) Close() error                                   { return nil }

// BeginTx fails, because it would begin or end the handler's transaction.
func (inside) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) {
	return nil, errors.New("inboxtest: read the effect without a transaction of its own")
}
