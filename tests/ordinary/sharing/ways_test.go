package sharing_test

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"gorm.io/gorm"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// sender sends a statement in tx or, if tx is nil, on its pool.
type sender interface {
	exec(ctx context.Context, tx *sql.Tx, query string, args []any) (sql.Result, error)
	number(ctx context.Context, tx *sql.Tx, query string, args []any) (int, error)
}

// way returns a sender. queries are the texts that the service knows at its start.
type way func(t *testing.T, db *sql.DB, queries []string) sender

// Of the supported data layers, pgx caches the statements that it gets as text, and sqlc can prepare them at the start. sqlx, bun,
// ent and go-zero have no cache.
var ways = map[string]way{
	"as text":                func(_ *testing.T, db *sql.DB, _ []string) sender { return texts{db} },
	"prepared for each call": func(_ *testing.T, db *sql.DB, _ []string) sender { return perCall{db} },
	"prepared at the start":  newCache,
	"prepared at first use":  func(t *testing.T, db *sql.DB, _ []string) sender { return newCache(t, db, nil) },
	"by GORM's cache":        func(t *testing.T, db *sql.DB, _ []string) sender { return newGORMCache(t, db, false) },
	"by GORM with evictions": func(t *testing.T, db *sql.DB, _ []string) sender { return newGORMCache(t, db, true) },
}

func either(tx *sql.Tx, db *sql.DB) gorm.ConnPool {
	if tx != nil {
		return tx
	}

	return db
}

func firstNumber(rows *sql.Rows, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	defer rows.Close()

	if !rows.Next() {
		return 0, cmp.Or(rows.Err(), sql.ErrNoRows)
	}

	var n int

	err = rows.Scan(&n)

	return n, err
}

type texts struct{ db *sql.DB }

func (s texts) exec(ctx context.Context, tx *sql.Tx, query string, args []any) (sql.Result, error) {
	return either(tx, s.db).ExecContext(ctx, query, args...)
}

func (s texts) number(ctx context.Context, tx *sql.Tx, query string, args []any) (int, error) {
	return firstNumber(either(tx, s.db).QueryContext(ctx, query, args...))
}

type perCall struct{ db *sql.DB }

func (s perCall) exec(ctx context.Context, tx *sql.Tx, query string, args []any) (sql.Result, error) {
	stmt, err := either(tx, s.db).PrepareContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer stmt.Close()

	return stmt.ExecContext(ctx, args...)
}

func (s perCall) number(ctx context.Context, tx *sql.Tx, query string, args []any) (int, error) {
	stmt, err := either(tx, s.db).PrepareContext(ctx, query)
	if err != nil {
		return 0, err
	}
	defer stmt.Close()

	return firstNumber(stmt.QueryContext(ctx, args...))
}

// cache prepares each text once, under its lock.
type cache struct {
	db *sql.DB

	mu    sync.Mutex
	stmts map[string]*sql.Stmt
}

func newCache(t *testing.T, db *sql.DB, queries []string) sender {
	c := &cache{db: db, stmts: make(map[string]*sql.Stmt)}
	for _, query := range queries {
		require.OK(t, errorOf(c.get(t.Context(), nil, query)))
	}

	return c
}

func (c *cache) get(ctx context.Context, tx *sql.Tx, query string) (_ *sql.Stmt, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.stmts[query] == nil {
		c.stmts[query], err = c.db.PrepareContext(ctx, query) //nolint:sqlclosecheck // closed with the pool
	}

	if err != nil || tx == nil {
		return c.stmts[query], err
	}

	return tx.StmtContext(ctx, c.stmts[query]), nil
}

func (c *cache) exec(ctx context.Context, tx *sql.Tx, query string, args []any) (sql.Result, error) {
	stmt, err := c.get(ctx, tx, query) //nolint:sqlclosecheck // stays in the cache
	if err != nil {
		return nil, err
	}

	return stmt.ExecContext(ctx, args...)
}

func (c *cache) number(ctx context.Context, tx *sql.Tx, query string, args []any) (int, error) {
	stmt, err := c.get(ctx, tx, query) //nolint:sqlclosecheck // stays in the cache
	if err != nil {
		return 0, err
	}

	return firstNumber(stmt.QueryContext(ctx, args...))
}

// gormCache is the cache behind GORM's PrepareStmt.
type gormCache struct {
	db     *gorm.PreparedStmtDB
	evicts bool
	calls  atomic.Int64
}

func newGORMCache(t *testing.T, db *sql.DB, evicts bool) sender {
	const size = 200 // a smaller cache closes statements before their first use, also on the pool

	c := &gormCache{db: gorm.NewPreparedStmtDB(db, size, 0), evicts: evicts}
	t.Cleanup(c.db.Close)

	return c
}

// route returns the destination and the text of a statement. To cause evictions, every second text is new.
func (c *gormCache) route(tx *sql.Tx, query string) (gorm.ConnPool, string) {
	if n := c.calls.Add(1); c.evicts && n%2 == 0 {
		query = fmt.Sprintf("%s /* %d */", query, n)
	}

	if tx == nil {
		return c.db, query
	}

	return &gorm.PreparedStmtTX{Tx: tx, PreparedStmtDB: c.db}, query
}

func (c *gormCache) exec(ctx context.Context, tx *sql.Tx, query string, args []any) (sql.Result, error) {
	on, query := c.route(tx, query)

	return on.ExecContext(ctx, query, args...)
}

func (c *gormCache) number(ctx context.Context, tx *sql.Tx, query string, args []any) (int, error) {
	on, query := c.route(tx, query)

	return firstNumber(on.QueryContext(ctx, query, args...))
}

// recorder collects the texts of the operations, and sends nothing. Each write seems to change a row.
type recorder struct{ queries []string }

func (r *recorder) exec(_ context.Context, _ *sql.Tx, query string, _ []any) (sql.Result, error) {
	r.queries = append(r.queries, query)

	return driver.RowsAffected(1), nil
}

func (r *recorder) number(_ context.Context, _ *sql.Tx, query string, _ []any) (int, error) {
	r.queries = append(r.queries, query)

	return 0, nil
}

// sending returns a copy of the repository that sends its statements to db in the given way.
func (r repository) sending(t *testing.T, db *sql.DB, w way) repository {
	t.Helper()

	recorded := new(recorder)
	r.way = recorded

	for _, op := range busyOperations {
		for _, variant := range []event{{}, {choice: 1, isRequest: true}} {
			_ = op.run(t.Context(), r, variant) // an operation may reject the recorder's answers
		}
	}

	return repository{DB: db, tables: r.tables, way: w(t, db, recorded.queries)}
}
