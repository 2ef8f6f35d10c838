package pgxinbox

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/watermill-inbox/inbox"
)

// TxFromContext returns the transaction of [inbox.TxFromContext] for pgx, given the context of a message that is being
// handled. Both are the same transaction on the same connection, and a handler may use them in turn. It also works
// within [inbox.InTx] and [inbox.Batch].
//
// The inbox commits when the handler returns nil, and rolls back when it returns an error. Commit and Rollback
// therefore return an error and have no effect. Begin sets a savepoint, whose Commit and Rollback work even with a
// cancelled context. If a statement fails outside of a savepoint, the event fails, even if the handler ignores the
// error.
//
// As always with pgx, the transaction runs one statement at a time: while rows or the results of a batch are open,
// other statements fail, and if the handler returns without closing them, the event fails. A [pgx.CopyFromSource] must
// not use the [sql.Tx], which would wait for the copy to finish. Large objects are not supported: their methods return
// [pgx.ErrTxClosed].
//
// TxFromContext returns false if [inbox.TxFromContext] does, or if the inbox does not use the pgx driver. The returned
// transaction is never nil: in these cases, and after the handler returns, its methods return an error.
func TxFromContext(ctx context.Context) (pgx.Tx, bool) {
	s := &scope{ctx: ctx}
	conn, err := onConn(s, func(conn *pgx.Conn) (*pgx.Conn, error) { return conn, nil })

	return &tx{Tx: closedTx, scope: s, conn: conn}, err == nil
}

// closedTx is a transaction that has ended. tx embeds it, so that the unsupported large objects fail with
// pgx.ErrTxClosed. pgx has no constructor for such a transaction, but the failed results of a batch with BeginTx
// contain one.
var closedTx = func() pgx.Tx {
	var begins pgx.Batch

	begins.BeginTx(pgx.TxOptions{})

	return pgx.FailedBatchResults(&begins, pgx.ErrTxClosed).Tx()
}()

var (
	errInboxEnds = errors.New("pgxinbox: the inbox ends the transaction: return nil from the handler to commit, " +
		"or an error to roll back")
	errBegins = errors.New("pgxinbox: a batch with BeginTx cannot be sent in a transaction")
)

// tx is the handler's transaction, or a savepoint in it.
type tx struct {
	pgx.Tx // closedTx

	scope     *scope
	conn      *pgx.Conn
	savepoint string // the savepoint's name; "" for the transaction itself
}

// savepoints numbers the savepoints of all transactions, to keep their names unique. PostgreSQL allows two savepoints
// of one name, and then ends only the newer savepoint.
var savepoints atomic.Int64

func (t *tx) Begin(ctx context.Context) (pgx.Tx, error) {
	inner := *t
	inner.scope = &scope{ctx: t.scope.ctx}
	inner.savepoint = "pgxinbox_" + strconv.FormatInt(savepoints.Add(1), 10)

	if _, err := t.Exec(ctx, "SAVEPOINT "+inner.savepoint); err != nil {
		return nil, err
	}

	return &inner, nil
}

func (t *tx) Commit(ctx context.Context) error {
	return t.end(ctx, "RELEASE SAVEPOINT "+t.savepoint)
}

// Rollback also releases the savepoint, because an open savepoint keeps a lock, and a server has a limited number of
// locks.
func (t *tx) Rollback(ctx context.Context) error {
	return t.end(ctx, "ROLLBACK TO SAVEPOINT "+t.savepoint+"; RELEASE SAVEPOINT "+t.savepoint)
}

// endTimeout is how long a server may take to end a savepoint. After that, pgx closes the connection, and the event
// fails.
const endTimeout = 10 * time.Second

// end ends the savepoint even if ctx has ended, because the inbox may still commit the transaction. If the end of ctx
// prevented a rollback, the inbox would commit the writes that the rollback should have undone.
func (t *tx) end(ctx context.Context, statements string) error {
	if t.savepoint == "" {
		return errInboxEnds
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()

	_, err := t.Exec(ctx, statements)
	t.scope.ended = true

	return err
}

func (t *tx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return onConn(t.scope, func(conn *pgx.Conn) (pgconn.CommandTag, error) { return conn.Exec(ctx, sql, args...) })
}

func (t *tx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return t.scope.query(func(conn *pgx.Conn) (pgx.Rows, error) { return conn.Query(ctx, sql, args...) })
}

func (t *tx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return t.scope.queryRow(func(conn *pgx.Conn) pgx.Row { return conn.QueryRow(ctx, sql, args...) })
}

func (t *tx) CopyFrom(
	ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource,
) (int64, error) {
	return onConn(t.scope, func(conn *pgx.Conn) (int64, error) { return conn.CopyFrom(ctx, table, columns, source) })
}

func (t *tx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	sent, err := onConn(t.scope, func(conn *pgx.Conn) (pgx.BatchResults, error) {
		if beginsTx(b) {
			return nil, errBegins
		}

		return conn.SendBatch(ctx, b), nil
	})
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}

	return &results{sent, t.scope}
}

// beginsTx reports whether BeginTx was called on the batch. Only then do the batch's results have a transaction.
func beginsTx(b *pgx.Batch) bool { return pgx.FailedBatchResults(b, nil).Tx() != nil }

func (t *tx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	return onConn(t.scope, func(conn *pgx.Conn) (*pgconn.StatementDescription, error) {
		return conn.Prepare(ctx, name, sql)
	})
}

// Conn returns the connection for its settings, such as its TypeMap. Statements that run on it directly are not
// protected from the end of the transaction. After the handler has returned, it is nil.
func (t *tx) Conn() *pgx.Conn {
	if _, ok := inbox.TxFromContext(t.scope.ctx); !ok {
		return nil
	}

	return t.conn
}
