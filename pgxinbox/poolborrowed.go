package pgxinbox

// A handler's goroutine borrows a connection from the pool for work outside the handler's transaction, see [loan]. The
// types in this file keep such a connection beyond a single call, and return it when they are closed or have ended.

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// borrowedRows are the rows of a query. They return the connection after the last row, after an error, or in Close.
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

// Values closes the rows after an error, as pgx does.
func (r borrowedRows) Values() ([]any, error) {
	values, err := r.Rows.Values()
	if err != nil {
		r.Close()
	}

	return values, err
}

func (r borrowedRows) Close() {
	r.Rows.Close()
	r.release()
}

// borrowedResults are the results of a batch. The batch's statements may still be waiting for the handler's locks when
// SendBatch has returned, so each call that reads a result is watched too.
type borrowedResults struct {
	pgx.BatchResults

	loan loan
	err  error // the error from watching the SendBatch call
}

func (r *borrowedResults) watch(read func() error) error {
	err := r.loan.watch(read) // call read even if r.err is set, because read may be the call that closes the results

	return cmp.Or(r.err, err)
}

func (r *borrowedResults) Exec() (pgconn.CommandTag, error) {
	return resultOf(r.watch, r.BatchResults.Exec)
}

func (r *borrowedResults) Query() (pgx.Rows, error) { return resultOf(r.watch, r.BatchResults.Query) }

func (r *borrowedResults) QueryRow() pgx.Row {
	rows, err := r.Query() // Scan closes the rows
	if err != nil {
		return failedResults(err).QueryRow()
	}

	return firstRow{rows}
}

// Close releases the connection, unless the batch has begun a transaction, which then owns the connection.
func (r *borrowedResults) Close() error {
	if r.BatchResults.Tx() == nil {
		defer r.loan.release()
	}

	return r.watch(r.BatchResults.Close)
}

func (r *borrowedResults) Tx() pgx.Tx {
	tx := r.BatchResults.Tx()
	if tx == nil {
		return nil
	}

	return borrowedTx{tx, r.loan.release}
}

// borrowedTx is a real transaction that a handler's goroutine has begun, with [Pool.beginReal] or in a batch.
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
