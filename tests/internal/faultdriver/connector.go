// Package faultdriver wraps a database/sql driver. It makes chosen calls fail as networks and servers do, and passes
// all others to the real database.
package faultdriver

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
)

// ErrInjected is wrapped by every error that the package makes, except for driver.ErrBadConn.
var ErrInjected = errors.New("injected fault")

// Kind says what happens at a boundary.
type Kind int

// Kinds of faults. Those that drop a connection really close it, so that the server rolls back its transaction.
const (
	// ErrorBefore returns an error instead of making the call. An error of COMMIT rolls back, as with a deferred
	// constraint. An error of ROLLBACK also drops the connection.
	ErrorBefore Kind = iota + 1
	// ErrorAfter makes the call, and returns an error although it succeeded.
	ErrorAfter
	// DropBefore drops the connection before the call. database/sql may then repeat the call on another connection.
	DropBefore
	// DropAfter drops the connection after the database has done its work, but before it answers.
	DropAfter
)

// Kinds are all kinds of faults.
var Kinds = []Kind{ErrorBefore, ErrorAfter, DropBefore, DropAfter}

func (k Kind) String() string {
	return [...]string{"none", "error before", "error after", "drop before", "drop after"}[k]
}

// Fault is a failure at the At-th boundary, counted from 1.
type Fault struct {
	At   int
	Kind Kind
}

func (f Fault) String() string { return fmt.Sprintf("%s %d", f.Kind, f.At) }

// Connector opens connections through another driver, and counts their boundaries. A boundary is a call at which a
// connection or server can fail: connect, prepare, begin, exec, query, commit and rollback. Calls on a dropped
// connection always fail, and are not counted.
//
// It is safe for concurrent use, but the count is only meaningful if the calls are made in a fixed order.
type Connector struct {
	// Disguise, if set, is also wrapped by every error that wraps ErrInjected. Set it before the first connection.
	Disguise error

	inner driver.Connector

	mu     sync.Mutex
	faults []Fault
	passed []string
	fired  []string
	idle   []contextConn
	closed bool // by CloseIdle
}

// Wrap returns a connector to the database dsn, for a driver that is registered with database/sql. It has no faults.
func Wrap(driverName, dsn string) (*Connector, error) {
	db, err := sql.Open(driverName, dsn)
	if err != nil {
		return nil, err
	}
	defer db.Close()

	var inner driver.Connector = plainConnector{db.Driver(), dsn}
	if d, ok := db.Driver().(driver.DriverContext); ok {
		if inner, err = d.OpenConnector(dsn); err != nil {
			return nil, err
		}
	}

	return &Connector{inner: inner}, nil
}

// Arm sets the faults, and begins to count boundaries from 1.
func (c *Connector) Arm(faults ...Fault) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.faults, c.passed, c.fired = faults, nil, nil
}

// plainConnector is for drivers without a connector.
type plainConnector struct {
	driver driver.Driver
	dsn    string
}

func (c plainConnector) Connect(context.Context) (driver.Conn, error) { return c.driver.Open(c.dsn) }
func (c plainConnector) Driver() driver.Driver                        { return c.driver }

// Driver returns the wrapped driver.
func (c *Connector) Driver() driver.Driver { return c.inner.Driver() }

// Passed returns the boundaries since Arm.
func (c *Connector) Passed() []string {
	c.mu.Lock()
	defer c.mu.Unlock()

	return slices.Clone(c.passed)
}

// Fired returns the boundaries since Arm at which there was a fault.
func (c *Connector) Fired() []string {
	c.mu.Lock()
	defer c.mu.Unlock()

	return slices.Clone(c.fired)
}

// next counts a boundary, and returns its fault or 0.
func (c *Connector) next(boundary string) Kind {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.passed = append(c.passed, boundary)

	for _, f := range c.faults {
		if f.At == len(c.passed) {
			c.fired = append(c.fired, boundary)

			return f.Kind
		}
	}

	return 0
}

// Connect opens a connection, which is a boundary.
func (c *Connector) Connect(ctx context.Context) (driver.Conn, error) {
	kind := c.next("connect")
	if kind == ErrorBefore || kind == DropBefore {
		return nil, c.injected(kind, "connect")
	}

	inner, err := c.open(ctx)
	if err != nil {
		return nil, err
	}

	if kind != 0 {
		return nil, errors.Join(c.injected(kind, "connect"), inner.Close())
	}

	return &conn{inner: inner, connector: c, stmts: make(map[*stmt]bool)}, nil
}

func (c *Connector) open(ctx context.Context) (contextConn, error) {
	c.mu.Lock()

	if last := len(c.idle) - 1; last >= 0 {
		defer c.mu.Unlock()

		inner := c.idle[last]
		c.idle = c.idle[:last]

		return inner, nil
	}

	c.mu.Unlock()

	inner, err := c.inner.Connect(ctx)
	if err != nil {
		return nil, err
	}

	whole, ok := inner.(contextConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("faultdriver: %T lacks methods that take a context", inner), inner.Close())
	}

	return whole, nil
}

func (c *Connector) keepOrClose(inner contextConn) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		return inner.Close()
	}

	c.idle = append(c.idle, inner)

	return nil
}

// CloseIdle closes idle connections that were kept open. A connection that is still in use is closed when it returns.
func (c *Connector) CloseIdle() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	var errs []error
	for _, inner := range c.idle {
		errs = append(errs, inner.Close())
	}

	c.idle = nil
	c.closed = true

	return errors.Join(errs...)
}

func (c *Connector) injected(kind Kind, boundary string) error {
	err := fmt.Errorf("%w: %s %s", ErrInjected, kind, boundary)
	if kind == DropAfter {
		err = fmt.Errorf("%w: %w", err, io.ErrUnexpectedEOF)
	}

	if c.Disguise != nil {
		err = fmt.Errorf("%w: %w", err, c.Disguise)
	}

	return err
}
