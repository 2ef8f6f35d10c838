package pgxinbox

// This file has the results of the statements of TxFromContext's transaction. pgx reads them from the connection after
// the statement has returned, when the inbox may already be rolling back. So each read goes through scope.withConn,
// which excludes a concurrent rollback, and fails once the transaction has ended.

import (
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// rows wraps a query's rows. Even Scan and Values may use the connection: after an error, pgx closes the rows, which
// reads the remaining rows from the connection.
type rows struct {
	pgx.Rows

	scope *scope
	err   error // the first error that kept a call from using the connection
}

// do calls fn within scope.withConn. If fn could not be called, do also keeps that error, so that Err returns it.
func (r *rows) do(fn func() error) error {
	called := false

	err := r.scope.withConn(func(*pgx.Conn) error {
		called = true

		return fn()
	})
	if !called && r.err == nil {
		r.err = err
	}

	return err
}

func (r *rows) Next() bool {
	more, _ := resultOf(r.do, func() (bool, error) { return r.Rows.Next(), nil }) // Err has the error

	return more
}

func (r *rows) Scan(dest ...any) error {
	return r.do(func() error { return r.Rows.Scan(dest...) })
}

func (r *rows) Values() ([]any, error) { return resultOf(r.do, r.Rows.Values) }

func (r *rows) Close() {
	_ = r.do(func() error { // Err has the error
		r.Rows.Close()

		return nil
	})
}

func (r *rows) Err() error {
	if r.err != nil {
		return r.err
	}

	return r.Rows.Err()
}

type row struct {
	pgx.Row

	scope *scope
}

func (r *row) Scan(dest ...any) error {
	return r.scope.withConn(func(*pgx.Conn) error { return r.Row.Scan(dest...) })
}

// results wraps a batch's results.
type results struct {
	pgx.BatchResults

	scope *scope
}

func (r *results) Exec() (pgconn.CommandTag, error) {
	return onConn(r.scope, func(*pgx.Conn) (pgconn.CommandTag, error) { return r.BatchResults.Exec() })
}

func (r *results) Query() (pgx.Rows, error) {
	return r.scope.query(func(*pgx.Conn) (pgx.Rows, error) { return r.BatchResults.Query() })
}

func (r *results) QueryRow() pgx.Row {
	return r.scope.queryRow(func(*pgx.Conn) pgx.Row { return r.BatchResults.QueryRow() })
}

func (r *results) Close() error {
	return r.scope.withConn(func(*pgx.Conn) error { return r.BatchResults.Close() })
}

// resultOf calls fn through a wrapper that passes on only an error. It returns the result of fn and the error of the
// wrapper.
func resultOf[T any](wrapper func(func() error) error, fn func() (T, error)) (result T, err error) {
	err = wrapper(func() (err error) {
		result, err = fn()

		return err
	})

	return result, err
}
