package sharing_test

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// repository runs statements that name their tables in braces.
type repository struct {
	*sql.DB

	tables    *testdb.DB
	deadlocks *atomic.Int64 // counts the errors that the repository retries; may be nil
	way       sender        // nil sends texts
}

func (r repository) sender() sender { return cmp.Or[sender](r.way, texts{r.DB}) }

func createTables(t *testing.T, db *testdb.DB) repository {
	t.Helper()

	r := repository{DB: db.DB, tables: db}

	// SQLite takes no schema in these places.
	local := func(table string) string { return strings.TrimPrefix(db.Table(table), `"main".`) }

	statements := []string{
		"CREATE TABLE {settings} (id integer PRIMARY KEY, rate integer NOT NULL)",
		"CREATE TABLE {accounts} (id integer PRIMARY KEY, touched integer NOT NULL DEFAULT 0)",
		"CREATE TABLE {counters} (id integer PRIMARY KEY, hits integer NOT NULL DEFAULT 0, version integer NOT NULL DEFAULT 0)",
		"CREATE TABLE {invoices} (id integer PRIMARY KEY, touched integer NOT NULL DEFAULT 0, closed integer NOT NULL DEFAULT 0, total integer)",
		"CREATE TABLE {wallets} (id integer PRIMARY KEY, deposits integer NOT NULL DEFAULT 0)",
		"CREATE TABLE {posts} (id integer PRIMARY KEY, comments integer NOT NULL DEFAULT 0)",
		"CREATE TABLE {orders} (id integer PRIMARY KEY, state integer NOT NULL)",
		"CREATE TABLE {comments} (post integer NOT NULL, FOREIGN KEY (post) REFERENCES " + local("posts") + " (id))",
		"CREATE TABLE {visits} (event integer NOT NULL)",
		"INSERT INTO {settings} VALUES (1, 19)",
	}

	for _, table := range []string{"withdrawals", "positions", "bonuses"} {
		statements = append(statements,
			"CREATE TABLE {"+table+"} (customer integer NOT NULL, amount integer NOT NULL)",
			"CREATE INDEX "+table+"_by_customer ON "+local(table)+" (customer)")
	}

	var ids []string
	for id := range customers {
		ids = append(ids, fmt.Sprintf("(%d)", id))
	}

	for _, table := range []string{"accounts", "counters", "invoices", "posts", "wallets"} {
		statements = append(statements, "INSERT INTO {"+table+"} (id) VALUES "+strings.Join(ids, ", "))
	}

	for _, statement := range statements {
		db.Exec(t, r.sql(statement))
	}

	return r
}

var tableName = regexp.MustCompile(`\{\w+\}`)

func (r repository) sql(query string) string {
	return r.tables.Bind(tableName.ReplaceAllStringFunc(query, func(name string) string {
		return r.tables.Table(strings.Trim(name, "{}"))
	}))
}

func (r repository) isPostgres() bool { return r.tables.Engine.Dialect == inbox.Postgres }

// run is the generated handler.
func (r repository) run(ctx context.Context, e event) error {
	for _, op := range e.path {
		if err := op.run(ctx, r, e); err != nil {
			return fmt.Errorf("%s: %w", op.name, err)
		}
	}

	return nil
}

// session is the repository's pool or one of its transactions.
type session struct {
	sender sender
	tx     *sql.Tx // nil on the pool
	sql    func(query string) string
}

func (s session) exec(ctx context.Context, query string, args ...any) (changed bool, err error) {
	result, err := s.sender.exec(ctx, s.tx, s.sql(query), args)
	if err != nil {
		return false, err
	}

	rows, err := result.RowsAffected()

	return rows > 0, err
}

func (s session) number(ctx context.Context, query string, args ...any) (int, error) {
	return s.sender.number(ctx, s.tx, s.sql(query), args)
}

// exec runs a statement that commits by itself.
func (r repository) exec(ctx context.Context, query string, args ...any) (changed bool, err error) {
	err = r.repeatAfterDeadlock(func() (err error) {
		changed, err = session{r.sender(), nil, r.sql}.exec(ctx, query, args...)

		return err
	})

	return changed, err
}

func (r repository) number(ctx context.Context, query string, args ...any) (int, error) {
	return session{r.sender(), nil, r.sql}.number(ctx, query, args...)
}

func (r repository) transact(ctx context.Context, fn func(tx session) error) error {
	return r.repeatAfterDeadlock(func() error {
		tx, err := r.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback() //nolint:errcheck // as repositories do

		if err := fn(session{r.sender(), tx, r.sql}); err != nil {
			return err
		}

		return tx.Commit()
	})
}

// repeatAfterDeadlock is the loop that code on a pool needs, because the server may choose any transaction as a deadlock's victim.
func (r repository) repeatAfterDeadlock(fn func() error) (err error) {
	for try := range 100 {
		if err = fn(); err == nil || !strings.Contains(strings.ToLower(err.Error()), "deadlock") {
			break
		}

		if r.deadlocks != nil {
			r.deadlocks.Add(1)
		}

		time.Sleep(rand.N(time.Millisecond << min(try, 8))) // without backoff, the same transactions meet again
	}

	return err
}

func errorOf[T any](_ T, err error) error { return err }
