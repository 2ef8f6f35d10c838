// Package storetest is a database for the unit tests of the packages behind Inbox.DB. Its driver records the statements
// that it receives, and its engine treats errors as PostgreSQL does. Only tests import it.
package storetest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A statement fails if its text contains the text of one of these errors.
var (
	ErrViolation = errors.New("violation") // aborts the transaction
	ErrDeadlock  = errors.New("deadlock")  // is a [store.Conflict]
)

// Rows is the number of rows of every query. The only column has the values 1 to Rows.
const Rows = 3

// Server records statements. It is safe for concurrent use.
type Server struct {
	Pool *sql.DB

	tb testing.TB
	db *store.DB

	mu       sync.Mutex
	received []string
	conns    int
}

// New returns a server that is closed at the end of the test.
func New(tb testing.TB, engine store.Engine) *Server {
	tb.Helper()

	s := &Server{tb: tb}
	//orchestrion:ignore the tests need the fake driver without Datadog's wrapper
	s.Pool = sql.OpenDB(connector{server: s})
	s.db = store.New(s.Pool, engine, store.Tables{}, store.Settings{Unprepared: true, Logger: watermill.NopLogger{}})

	tb.Cleanup(func() { _ = s.Pool.Close() })

	return s
}

// Begin begins a handler's transaction on a new or idle connection, and forgets the statements so far.
func (s *Server) Begin() *store.Tx {
	s.tb.Helper()

	tx, err := s.db.Begin(context.Background(), nil)
	if err != nil {
		s.tb.Fatal(err)
	}

	s.tb.Cleanup(func() { tx.End(nil) })
	s.take()

	return tx
}

// Expect checks the statements since the previous call. A statement on any but the first connection has the prefix
// "pool: ".
func (s *Server) Expect(want ...string) {
	s.tb.Helper()

	if got := s.take(); !slices.Equal(got, want) {
		s.tb.Errorf("the server has received\n\t%q, want\n\t%q", got, want)
	}
}

func (s *Server) take() (received []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	received = s.received
	s.received = nil

	return received
}

// Handler is a session.Handler whose answers the test sets.
type Handler struct {
	Returned, Guards, UnfitIsolation atomic.Bool
}

// Open reports that the handler has not returned.
func (h *Handler) Open() bool { return !h.Returned.Load() }

// EndsWith reports whether ctx can end.
func (*Handler) EndsWith(ctx context.Context) bool { return ctx.Done() != nil }

// GuardsStatements returns Guards.
func (h *Handler) GuardsStatements() bool { return h.Guards.Load() }

// KeepsLocks returns false.
func (*Handler) KeepsLocks() bool { return false }

// NoteEarlyUnlock does nothing.
func (*Handler) NoteEarlyUnlock() {}

// NoteSerializable does nothing.
func (*Handler) NoteSerializable() {}

// RefuseLevel returns nil.
func (*Handler) RefuseLevel(string) error { return nil }

// ErrRefused is the error of every refusal.
var ErrRefused = errors.New("refused")

// Refuse returns [ErrRefused].
func (*Handler) Refuse(advice.Mistake) error { return ErrRefused }

// NoteUnfitIsolation sets UnfitIsolation.
func (h *Handler) NoteUnfitIsolation(sql.IsolationLevel) { h.UnfitIsolation.Store(true) }

// Engine has the methods of a [store.Engine] that transactions need. The other methods panic.
type Engine struct{ store.Engine }

// Name returns "fake".
func (Engine) Name() string { return "fake" }

// Prepared returns no statements.
func (Engine) Prepared() []string { return nil }

// OneWriter returns false.
func (Engine) OneWriter() bool { return false }

// DescribeDriver describes an unknown driver without a weakness.
func (Engine) DescribeDriver(any) store.Driver { return store.Driver{} }

// SetUpTx does nothing.
func (Engine) SetUpTx(context.Context, *store.Tx, *store.Limits) error { return nil }

// AbortsTx recognises [ErrViolation].
func (Engine) AbortsTx(err error) bool { return errors.Is(err, ErrViolation) }

// ClassifyError recognises [ErrDeadlock].
func (Engine) ClassifyError(err error) store.Meaning {
	if errors.Is(err, ErrDeadlock) {
		return store.Conflict
	}

	return store.Other
}

type connector struct {
	driver.Connector

	server *Server
}

func (c connector) Connect(context.Context) (driver.Conn, error) {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()

	c.server.conns++
	if c.server.conns > 1 {
		return &conn{server: c.server, prefix: "pool: "}, nil
	}

	return &conn{server: c.server}, nil
}

// conn is also its own transaction. Like a real connection, it refuses statements while a result is open.
type conn struct {
	server *Server
	prefix string
	busy   bool
}

func (c *conn) send(statement string) error {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()

	if c.busy {
		return errors.New("the connection has an open result")
	}

	c.server.received = append(c.server.received, c.prefix+statement)

	for _, err := range []error{ErrViolation, ErrDeadlock} {
		if strings.Contains(statement, err.Error()) {
			return err
		}
	}

	return nil
}

func (c *conn) Begin() (driver.Tx, error) { return c, c.send("begin") }
func (c *conn) Commit() error             { return c.send("commit") }
func (c *conn) Rollback() error           { return c.send("rollback") }
func (c *conn) Close() error              { return c.send("close") }

func (c *conn) Prepare(query string) (driver.Stmt, error) {
	return stmt{c, "execute " + query}, c.send("prepare " + query)
}

func (c *conn) ExecContext(_ context.Context, query string, _ []driver.NamedValue) (driver.Result, error) {
	return stmt{c, query}.Exec(nil)
}

func (c *conn) QueryContext(_ context.Context, query string, _ []driver.NamedValue) (driver.Rows, error) {
	return stmt{c, query}.Query(nil)
}

type stmt struct {
	conn *conn
	text string
}

func (stmt) Close() error  { return nil }
func (stmt) NumInput() int { return -1 }

func (s stmt) Exec([]driver.Value) (driver.Result, error) {
	return driver.RowsAffected(1), s.conn.send(s.text)
}

func (s stmt) Query([]driver.Value) (driver.Rows, error) {
	if err := s.conn.send(s.text); err != nil {
		return nil, err
	}

	s.conn.busy = true

	return &rows{conn: s.conn}, nil
}

type rows struct {
	conn *conn
	last int64
}

func (*rows) Columns() []string { return []string{"n"} }

func (r *rows) Close() error {
	r.conn.busy = false

	return nil
}

func (r *rows) Next(dest []driver.Value) error {
	if r.last == Rows {
		return io.EOF
	}

	r.last++
	dest[0] = r.last

	return nil
}
