package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"reflect"
	"sync"
)

// IdleConn is the connection of a transaction between two statements of a handler. It calls the driver directly, because
// database/sql would wait for the transaction's end after a driver.ErrBadConn.
type IdleConn struct {
	Tx *Tx // for its description only

	driverConn any
}

// busyReporter is a dialect whose drivers can be in the middle of an exchange that database/sql does not know of.
type busyReporter interface{ IsBusy(driverConn any) bool }

// IfIdle calls fn with exclusive use of the connection, unless a result is open. exposed says whether user code has the
// sql.Tx itself. IfIdle is safe for concurrent use with the handler.
func (tx *Tx) IfIdle(exposed bool, fn func(conn IdleConn)) {
	switch results := resultsLock(tx.SQL.Tx); {
	case results != nil && results.TryLock():
		defer results.Unlock()
	case results != nil, exposed:
		return
	}

	_ = tx.OnConn(func(driverConn any) error { // a closed connection is not idle
		if dialect, ok := tx.db.Engine.(busyReporter); !ok || !dialect.IsBusy(driverConn) {
			fn(IdleConn{Tx: tx, driverConn: driverConn})
		}

		return nil
	})
}

// resultsLock returns the lock that database/sql holds for reading while a statement runs or its rows are open, or nil
// if this version of Go has none. No exported API tells whether rows are open, and a statement sent then would corrupt them.
func resultsLock(tx *sql.Tx) *sync.RWMutex {
	return FieldOf[sync.RWMutex](tx, "closemu")
}

// FieldOf returns the address of a field in the struct that pointer points to, or nil if no such field has the type T.
func FieldOf[T any](pointer any, name string) *T {
	v := reflect.ValueOf(pointer)
	if v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
		return nil
	}

	field := v.Elem().FieldByName(name)
	if !field.IsValid() || field.Type() != reflect.TypeFor[T]() {
		return nil
	}

	return (*T)(field.Addr().UnsafePointer())
}

// Ping shows the server that the client is alive.
func (c IdleConn) Ping(ctx context.Context) error {
	if pinger, ok := c.driverConn.(driver.Pinger); ok {
		return pinger.Ping(ctx)
	}

	return errors.ErrUnsupported
}

// Query runs a statement without arguments, and returns its values as text.
func (c IdleConn) Query(ctx context.Context, statement string) (found [][]string, err error) {
	queryer, ok := c.driverConn.(driver.QueryerContext)
	if !ok {
		return nil, errors.ErrUnsupported
	}

	rows, err := queryer.QueryContext(ctx, statement, nil)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // Next has returned the result's error

	values := make([]driver.Value, len(rows.Columns()))

	for {
		if err := rows.Next(values); err == io.EOF { //nolint:errorlint // a wrapped EOF is a broken connection
			return found, nil
		} else if err != nil {
			return nil, err
		}

		row := make([]string, len(values))
		for i, value := range values {
			if text, ok := value.([]byte); ok {
				value = string(text)
			}

			row[i] = fmt.Sprint(value)
		}

		found = append(found, row)
	}
}
