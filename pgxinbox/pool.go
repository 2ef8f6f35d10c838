package pgxinbox

import (
	"context"
	"database/sql"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// Pool is the equivalent of [inbox.Inbox.DB] for code that is written against a pgx pool, and implements sqlc's
// DBTX. With the context of a handler, its statements run in the event's transaction and Begin sets a savepoint.
// Under [inbox.Inbox.Subscriber] alone, that holds only within [inbox.InTx]. Otherwise it delegates to the underlying
// pool. The rules of [inbox.Inbox.DB] apply, and a handler may use both. It is safe for concurrent use.
//
// In a handler, the results of SendBatch are buffered, and the Conn method of rows and transactions returns nil. The
// following return errors there: a batch with BeginTx, the options BeginQuery and CommitQuery, large objects, and a
// [pgx.CopyFromSource] that uses the transaction.
//
// For Stat, Config, Reset and Close, use the pgx pool. A connection from its Acquire never joins a handler's
// transaction, so use Begin or [TxFromContext] in a handler.
type Pool struct {
	statements

	pool *pgxpool.Pool
}

// NewPool returns a pool that joins the transactions of ib. Most services call [New] instead, which also creates the
// inbox. The inbox must use pgx's driver and the same database as pool; [Pipelined] shows how it can share pool.
// NewPool calls [inbox.Inbox.DB]; the Pool itself has nothing to close.
//
// If the pool's PrepareConn or BeforeAcquire reads a value of its context, such as a tenant, each statement or transaction
// of a handler first calls AfterRelease and that hook. See
// https://github.com/watermill-inbox/inbox/blob/main/docs/tenants.md#hooks-of-a-pgx-pool
func NewPool(ib *inbox.Inbox, pool *pgxpool.Pool) *Pool {
	router := withHooks(bridge.NewRouter(ib.DB()), pool)

	return &Pool{statements: statements{router: router, outside: pool}, pool: pool}
}

// Ping checks the connection that a statement with this context would use.
func (p *Pool) Ping(ctx context.Context) error {
	_, err := p.Exec(ctx, "SELECT 1")

	return err
}

// Begin is BeginTx without options.
func (p *Pool) Begin(ctx context.Context) (pgx.Tx, error) { return p.BeginTx(ctx, pgx.TxOptions{}) }

var isolationLevels = map[pgx.TxIsoLevel]sql.IsolationLevel{
	"":                  sql.LevelDefault,
	pgx.ReadUncommitted: sql.LevelReadUncommitted,
	pgx.ReadCommitted:   sql.LevelReadCommitted,
	pgx.RepeatableRead:  sql.LevelRepeatableRead,
	pgx.Serializable:    sql.LevelSerializable,
}

// BeginTx begins a transaction. Under a handler it sets a savepoint, and a stricter isolation level than that of the
// running transaction is an error.
func (p *Pool) BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error) {
	level, isKnownLevel := isolationLevels[pgx.TxIsoLevel(strings.ToLower(string(opts.IsoLevel)))]

	beginReal := func(t *poolTx) error { return p.beginReal(ctx, t, opts) }

	t, err := bridge.Reroute(func() (*poolTx, error) { return p.begin(ctx, level, beginReal) })
	if err != nil {
		return nil, err
	}

	needsRealTx := !isKnownLevel || opts.BeginQuery != "" || opts.CommitQuery != ""
	if t.savepoint != nil && needsRealTx {
		err = errors.New("pgxinbox: under a handler, BeginTx sets a savepoint, which cannot have a BeginQuery, " +
			"a CommitQuery or a custom IsoLevel")

		return nil, errors.Join(err, t.Rollback(ctx))
	}

	return t, nil
}

// beginReal begins a transaction that joins no handler, and stores it in t.real. If a handler's goroutine begins it,
// that goroutine must not wait for ever for a connection that handlers hold. The router then has a [bridge.Bypass],
// through which the connection is borrowed.
func (p *Pool) beginReal(ctx context.Context, t *poolTx, opts pgx.TxOptions) (err error) {
	bypass := t.router.Bypass()
	if bypass == nil {
		t.real, err = p.pool.BeginTx(ctx, opts)

		return err
	}

	conn, release, err := acquire(ctx, p.pool, bypass)
	if err != nil {
		return err
	}

	begun, err := conn.BeginTx(ctx, opts)
	if err != nil {
		release()

		return err
	}

	t.real = borrowedTx{begun, release}

	return nil
}
