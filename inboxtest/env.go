package inboxtest

import (
	"context"
	"database/sql"
	"errors"
	"net/url"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	_ "modernc.org/sqlite" // for New

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// Env is a database with an inbox, for one test at a time.
type Env struct {
	// DB lets the test create and read tables. Handlers must use Inbox.DB(), or the transaction in their context.
	DB *sql.DB
	// Inbox is the inbox in front of the handler, on the same database as DB.
	Inbox *inbox.Inbox

	faults    *faults
	publisher message.Publisher // a result of Inbox.Publisher, see deletePublished
	histories *sync.Map         // *history by inbox.Key
}

// New returns an inbox on an SQLite database in a temporary file. Pass the options that determine how events are
// identified.
func New(t testing.TB, opts ...inbox.Option) *Env {
	t.Helper()

	dsn := "file:" + (&url.URL{Path: filepath.Join(t.TempDir(), "inbox.db")}).EscapedPath() +
		"?_pragma=journal_mode(wal)&_pragma=synchronous(off)"

	// A handler that writes through Env.DB instead of the transaction waits for its own transaction's lock. A short
	// timeout lets that write fail soon. The inbox gets a second pool, which waits longer.
	db := open(t, dsn+"&_pragma=busy_timeout(50)")
	patient := open(t, dsn+"&_pragma=busy_timeout(10000)")

	return newEnv(t, db, patient, inbox.SQLite, opts)
}

// NewWith returns an inbox on an existing database, for example a PostgreSQL schema that only this test uses. It
// creates the inbox's tables, which [inbox.WithTable] can name, and does not drop them. The pool needs at least two
// connections; with [inbox.Once], fewer than nine slow [RequireOnce] down.
func NewWith(t testing.TB, db *sql.DB, dialect inbox.Dialect, opts ...inbox.Option) *Env {
	t.Helper()

	return newEnv(t, db, db, dialect, opts)
}

func open(t testing.TB, dsn string) *sql.DB {
	t.Helper()

	//orchestrion:ignore Datadog's tracer has nothing to report about a temporary file
	db, err := sql.Open("sqlite", dsn)
	if err != nil {
		t.Fatalf("inboxtest: opening a database: %v", err)
	}

	t.Cleanup(func() { _ = db.Close() })

	return db
}

// newEnv creates an inbox that uses the connections of pool in a way that can be made to fail.
func newEnv(t testing.TB, db, pool *sql.DB, dialect inbox.Dialect, opts []inbox.Option) *Env {
	t.Helper()

	env := &Env{DB: db, faults: &faults{}, histories: new(sync.Map)}

	//orchestrion:ignore Datadog's wrapper would hide conn.Raw from pgxinbox, and trace each statement of pool again
	failing := sql.OpenDB(connector{pool, env.faults})
	failing.SetMaxIdleConns(-1) // return connections to the original pool

	t.Cleanup(func() { _ = failing.Close() })

	opts = append(slices.Clone(opts), inbox.WithHooks(inbox.Hooks{Duplicate: env.continueHistory}))

	var err error
	env.Inbox, err = inbox.New(failing, dialect, opts...)
	if err != nil {
		t.Fatalf("inboxtest: %v", err)
	}

	t.Cleanup(func() { _ = env.Inbox.DB().Close() })
	bridge.RememberNothing(env.Inbox) // tests with different handlers may share a table and a consumer

	if err := errors.Join(env.observePublishers(), env.Inbox.Migrate(context.Background())); err != nil {
		t.Fatalf("inboxtest: %v", err)
	}

	t.Cleanup(env.deletePublished) // waits for the inbox's timer before the pools are closed

	return env
}

// Exec runs a statement, to create or fill tables. If it fails, so does the test.
func (e *Env) Exec(t testing.TB, query string, args ...any) {
	t.Helper()

	if _, err := e.DB.ExecContext(context.Background(), query, args...); err != nil {
		t.Fatalf("inboxtest: %s: %v", query, err)
	}
}

// Count returns an effect for [RequireOnce]: the number that a query returns. If the query fails, so does the test.
func Count(t testing.TB, query string, args ...any) func(db *sql.DB) int {
	t.Helper()

	return func(db *sql.DB) (n int) {
		t.Helper()

		if err := db.QueryRowContext(context.Background(), query, args...).Scan(&n); err != nil {
			t.Fatalf("inboxtest: %s: %v", query, err)
		}

		return n
	}
}
