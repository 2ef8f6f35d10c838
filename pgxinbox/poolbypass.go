package pgxinbox

import (
	"cmp"
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// loan is a connection on which a handler runs a statement outside its transaction.
type loan struct {
	conn    querier
	pid     int64
	release func() // may be called again
}

type borrower func(ctx context.Context, bypass *bridge.Bypass) (loan, error)

func borrowFrom(pool *pgxpool.Pool) borrower {
	return func(ctx context.Context, bypass *bridge.Bypass) (loan, error) {
		conn, release, err := acquire(ctx, pool, bypass)
		if err != nil {
			return loan{}, err
		}

		return loan{conn, int64(conn.Conn().PgConn().PID()), release}, nil
	}
}

func borrowTx(tx pgx.Tx) borrower {
	return func(context.Context, *bridge.Bypass) (loan, error) {
		return loan{tx, int64(tx.Conn().PgConn().PID()), func() {}}, nil
	}
}

func acquire(ctx context.Context, pool *pgxpool.Pool, bypass *bridge.Bypass) (conn *pgxpool.Conn, release func(), err error) {
	giveBack, err := bypass.BorrowFrom(ctx, int(pool.Stat().MaxConns()), watchExhaustion(pool), func(ctx context.Context) (err error) {
		conn, err = pool.Acquire(ctx)

		return err
	})
	if err != nil {
		return nil, nil, err
	}

	return conn, sync.OnceFunc(func() {
		conn.Release()
		giveBack()
	}), nil
}

// watchExhaustion returns a function that reports whether all connections of a pool are in use, and none has been handed
// out since the previous call. A connection that the pool is still opening is not in use.
func watchExhaustion(pool *pgxpool.Pool) (isExhausted func() bool) {
	handedOut := pool.Stat().AcquireCount()

	return func() bool {
		stat, before := pool.Stat(), handedOut
		handedOut = stat.AcquireCount()

		return stat.AcquiredConns() >= stat.MaxConns() && handedOut == before
	}
}

// watched is the querier for a handler's goroutine. Its statements fail instead of waiting for that handler.
type watched struct {
	bypass *bridge.Bypass
	borrow borrower
}

// run calls send with a connection. The caller releases the connection, also after an error.
func (w watched) run(ctx context.Context, send func(conn querier) error) (release func(), err error) {
	l, err := w.borrow(ctx, w.bypass)
	if err != nil {
		return func() {}, err
	}

	return l.release, w.bypass.Watch(l.pid, func() error { return send(l.conn) })
}

func (w watched) Exec(ctx context.Context, query string, args ...any) (tag pgconn.CommandTag, err error) {
	release, err := w.run(ctx, func(conn querier) (err error) {
		tag, err = conn.Exec(ctx, query, args...)

		return err
	})
	release()

	return tag, err
}

func (w watched) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (copied int64, err error) {
	release, err := w.run(ctx, func(conn querier) (err error) {
		copied, err = conn.CopyFrom(ctx, table, columns, source)

		return err
	})
	release()

	return copied, err
}

func (w watched) Query(ctx context.Context, query string, args ...any) (pgx.Rows, error) {
	var sent pgx.Rows

	release, err := w.run(ctx, func(conn querier) (err error) {
		sent, err = conn.Query(ctx, query, args...) //nolint:sqlclosecheck // the caller closes them

		return err
	})
	if err == nil {
		return borrowedRows{sent, release}, nil
	}

	if sent != nil {
		sent.Close()
	}

	release()

	return failedResults(err).Query()
}

func (w watched) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	l, err := w.borrow(ctx, w.bypass)
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}

	results := &borrowedResults{bypass: w.bypass, loan: l}
	results.err = results.watch(func() error {
		results.BatchResults = l.conn.SendBatch(ctx, b)

		return nil
	})

	return results
}

type borrowedRows struct {
	pgx.Rows

	release func()
}

func (r borrowedRows) Next() bool {
	more := r.Rows.Next()
	if !more {
		r.Close()
	}

	return more
}

// Scan closes the rows after an error, as pgx does.
func (r borrowedRows) Scan(dest ...any) error {
	err := r.Rows.Scan(dest...)
	if err != nil {
		r.Close()
	}

	return err
}

func (r borrowedRows) Close() {
	r.Rows.Close()
	r.release()
}

// borrowedResults are the results of a batch, whose statements may still be waiting when SendBatch has returned.
type borrowedResults struct {
	pgx.BatchResults

	bypass *bridge.Bypass
	loan   loan
	err    error // of the watch for SendBatch
}

func (r *borrowedResults) watch(read func() error) error {
	err := r.bypass.Watch(r.loan.pid, read)

	return cmp.Or(r.err, err)
}

func (r *borrowedResults) Exec() (pgconn.CommandTag, error) {
	return resultOf(r.watch, r.BatchResults.Exec)
}

func (r *borrowedResults) Query() (pgx.Rows, error) { return resultOf(r.watch, r.BatchResults.Query) }

func (r *borrowedResults) QueryRow() pgx.Row {
	rows, err := r.Query() // Scan closes them
	if err != nil {
		return failedResults(err).QueryRow()
	}

	return firstRow{rows}
}

func (r *borrowedResults) Close() error {
	defer r.loan.release()

	return r.watch(r.BatchResults.Close)
}

type borrowedTx struct {
	pgx.Tx

	release func()
}

func (t borrowedTx) Commit(ctx context.Context) error {
	defer t.release()

	return t.Tx.Commit(ctx)
}

func (t borrowedTx) Rollback(ctx context.Context) error {
	defer t.release()

	return t.Tx.Rollback(ctx)
}
