package mysql

import (
	"context"
	"reflect"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// IsOpen believes the driver if the last statement has changed something. Otherwise it reads the event's row back: after an
// error the server may have rolled back, and would run further statements outside of a transaction and take a COMMIT without
// complaint. DDL has committed.
func (e Engine) IsOpen(ctx context.Context, tx *store.Tx, claimed identity.Key, thorough bool) (bool, error) {
	now, err := stateOf(tx)
	if err != nil || now == ended || now == open && !thorough {
		return now == open, err
	}

	r, err := e.Record(ctx, tx, claimed, false)
	if err == nil {
		now, err = stateOf(tx) // which the answer has brought
	}

	return r.Processed && now != ended, err
}

// state is that of a transaction, as far as the driver knows.
type state uint8

const (
	unknown state = iota
	open
	ended
)

// Flags in the answers to successful statements, https://dev.mysql.com/doc/dev/mysql-server/latest/mysql__com_8h.html.
const (
	inTransaction = 1 << iota
	autocommit    // without it, any statement after the end of a transaction begins another one
)

// stateOf reads fields of go-sql-driver's connection by reflection, so that this package does not depend on the driver. If
// another driver wraps it, for example for tracing, the state is unknown.
//
// Errors bring no flags. But the driver resets the number of affected rows before each statement, so the flags are current if
// there is such a number. database/sql may be rolling back at this moment; Raw has the lock of the connection.
func stateOf(tx *store.Tx) (now state, err error) {
	err = tx.OnConn(func(driverConn any) error {
		conn := reflect.Indirect(reflect.ValueOf(driverConn))
		if conn.Kind() != reflect.Struct || conn.Type().PkgPath() != "github.com/go-sql-driver/mysql" {
			return nil
		}

		flags, affected := conn.FieldByName("status"), conn.FieldByName("result")
		if affected.Kind() == reflect.Struct {
			affected = affected.FieldByName("affectedRows")
		}

		switch {
		case !flags.CanUint():
		case flags.Uint()&inTransaction == 0:
			now = ended
		case flags.Uint()&autocommit != 0 && affected.Kind() == reflect.Slice && affected.Len() > 0 && affected.Index(affected.Len()-1).Int() > 0:
			now = open
		}

		return nil
	})

	return now, err
}
