package schema

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/store"
)

// fakeEngine describes a database in memory, and records what a Schema does to it. Statements have no effect, so the
// tests see the decisions of this package and not the SQL of an engine.
type fakeEngine struct {
	store.Engine // nil: a Schema calls only the methods below

	columns   map[string][]string // by the table's name
	versions  []int
	additions []Addition

	probeErr, writeErr error
	refused            string // a statement that fails

	layout Layout   // of the last call of Migrations
	calls  []string // "lock", the statements, and "commit" or "rollback"
}

var errRefused = errors.New("refused by the database")

// allStatements has the statement of each of the fake's migrations.
var allStatements = []string{"v1", "v7", "v8", "v9"}

var waitingColumns = []string{"stamp", "waits_since", "last_error"}

func emptyDatabase() *fakeEngine {
	return &fakeEngine{columns: make(map[string][]string), additions: Additions("ledger", "outputs")}
}

// currentDatabase returns all tables in the current format, with these recorded versions.
func currentDatabase(versions ...int) *fakeEngine {
	e := emptyDatabase()
	e.versions = versions

	for _, shape := range shapes {
		e.with(shape.Name, shape.Columns()...)
	}

	return e.with("ledger", "fingerprint").with("outputs", waitingColumns...)
}

// legacyDatabase returns all tables in the legacy format, with these recorded versions.
func legacyDatabase(versions ...int) *fakeEngine {
	return currentDatabase(versions...).with("payloads", "lane").without("ledger", "fingerprint").without("outputs", waitingColumns...).
		without("payloads", "ordering_key", "requeued", "not_before", "rejected").
		without("upkeep", "succeeded_at", "failed_at", "last_error")
}

var tables, _ = store.ParseTables("shop.inbox")

// with adds columns, and creates the table if necessary.
func (e *fakeEngine) with(table string, columns ...string) *fakeEngine {
	name := tables.Named(table).Name
	e.columns[name] = append(e.columns[name], columns...)

	return e
}

// without drops columns, or the table if no column is named.
func (e *fakeEngine) without(table string, columns ...string) *fakeEngine {
	name := tables.Named(table).Name
	e.columns[name] = slices.DeleteFunc(e.columns[name], func(column string) bool {
		return len(columns) == 0 || slices.Contains(columns, column)
	})

	return e
}

func (e *fakeEngine) Migrations(_ store.Tables, layout Layout) ([]Migration, error) {
	e.layout = layout

	return []Migration{{1, []string{"v1"}}, {7, []string{"v7"}}, {8, []string{"v8"}}, {9, []string{"v9"}}}, nil
}

func (e *fakeEngine) LockMigrations(context.Context, *store.Tx) error { return e.record("lock") }

func (e *fakeEngine) ApplyStatement(_ context.Context, _ *store.Tx, statement string) error {
	return e.record(statement)
}

func (e *fakeEngine) record(call string) error {
	if e.calls = append(e.calls, call); call == e.refused {
		return errRefused
	}

	return nil
}

func (e *fakeEngine) Columns(_ context.Context, _ *store.Tx, table store.Table) ([]string, error) {
	return e.columns[table.Name], nil
}

func (e *fakeEngine) Additions() []Addition                              { return e.additions }
func (e *fakeEngine) Versions(context.Context, *store.Tx) ([]int, error) { return e.versions, nil }
func (e *fakeEngine) ProbeTable(context.Context, *store.Tx, Shape) error { return e.probeErr }
func (e *fakeEngine) ProbeWrites(context.Context, *store.Tx) error       { return e.writeErr }
func (*fakeEngine) Inboxes(context.Context, *store.Tx) ([]string, error) { return nil, nil }

// The methods that package store needs for a transaction.

func (*fakeEngine) Name() string                                            { return "fake" }
func (*fakeEngine) Prepared() []string                                      { return nil }
func (*fakeEngine) OneWriter() bool                                         { return false }
func (*fakeEngine) ClassifyError(error) store.Meaning                       { return store.Other }
func (*fakeEngine) LacksCode(error) bool                                    { return false }
func (*fakeEngine) DescribeDriver(any) store.Driver                         { return store.Driver{} }
func (*fakeEngine) Interrupter(any) io.Closer                               { return nil }
func (*fakeEngine) SetUpTx(context.Context, *store.Tx, *store.Limits) error { return nil }
func (*fakeEngine) Unlimit(context.Context, *store.Tx) error                { return nil }

func (e *fakeEngine) connector() driver.Connector { return fakeConn{engine: e} }

// fakeConn is a database/sql driver that only begins and ends transactions.
type fakeConn struct {
	driver.Conn

	engine *fakeEngine
}

func (c fakeConn) Connect(context.Context) (driver.Conn, error)                 { return c, nil }
func (c fakeConn) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return c, nil }
func (fakeConn) Driver() driver.Driver                                          { return nil }
func (fakeConn) Close() error                                                   { return nil }

func (c fakeConn) Commit() error   { return c.engine.record("commit") }
func (c fakeConn) Rollback() error { return c.engine.record("rollback") }

// engine is a fakeEngine, or a type that adds an optional interface to it.
type engine interface {
	store.Engine
	connector() driver.Connector
}

func newSchema(t *testing.T, e engine) *Schema {
	t.Helper()

	pool := sql.OpenDB(e.connector())
	t.Cleanup(func() { pool.Close() })

	return For(store.New(pool, e, tables, store.Settings{Unprepared: true, Logger: watermill.NopLogger{}}))
}

// requireCommitted requires one transaction that took the migration lock, ran these statements, and committed.
func (e *fakeEngine) requireCommitted(t *testing.T, statements ...string) {
	t.Helper()
	requireEqual(t, e.calls, slices.Concat([]string{"lock"}, statements, []string{"commit"}))
}

func requireEqual[T comparable](t *testing.T, got, want []T) {
	t.Helper()

	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func requireOK(t *testing.T, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}

// requireError requires that err is target, and that its text has all words.
func requireError(t *testing.T, err, target error, words ...string) {
	t.Helper()

	if !errors.Is(err, target) {
		t.Fatalf("got the error %v, want %v", err, target)
	}

	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			t.Errorf("the error %q lacks %q", err, word)
		}
	}
}
