package worker

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
	"time"
)

// Open opens a PostgreSQL or MySQL database whose clock is ahead of this process's clock by skew. Neither clock can be
// set without privileges, so the connections add the skew to every reading of the database's clock in their SQL. That
// includes the defaults of the columns that they create.
func Open(driverName, dsn string, skew time.Duration) (*sql.DB, error) {
	plain, err := sql.Open(driverName, dsn)
	if err != nil || skew == 0 {
		return plain, err
	}
	defer plain.Close()

	shift := func(clock, interval string) string {
		return fmt.Sprintf("(%s + INTERVAL "+interval+" SECOND)", clock, int(skew.Seconds()))
	}

	return sql.OpenDB(skewedConnector{plain.Driver(), dsn, strings.NewReplacer(
		"now()", shift("now()", "'%d'"),
		"clock_timestamp()", shift("clock_timestamp()", "'%d'"),
		"UTC_TIMESTAMP(6)", shift("UTC_TIMESTAMP(6)", "%d"),
	)}), nil
}

type skewedConnector struct {
	driver driver.Driver
	dsn    string
	clocks *strings.Replacer
}

func (c skewedConnector) Driver() driver.Driver { return c.driver }

func (c skewedConnector) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.driver.Open(c.dsn)
	if err != nil {
		return nil, err
	}

	return skewedConn{conn.(Conn), c.clocks}, nil
}

// Conn has the methods that the connections of all three drivers have.
type Conn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.NamedValueChecker
	driver.QueryerContext
	driver.SessionResetter
}

type skewedConn struct {
	Conn // exported, so that the inbox finds the driver's connection

	clocks *strings.Replacer
}

func (c skewedConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	return c.Conn.PrepareContext(ctx, c.clocks.Replace(query))
}

func (c skewedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.Conn.ExecContext(ctx, c.clocks.Replace(query), args)
}

func (c skewedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.Conn.QueryContext(ctx, c.clocks.Replace(query), args)
}
