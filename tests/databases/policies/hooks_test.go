package policies_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// opener opens a shop's pool with hooks that set the tenant of their context.
type opener func(t *testing.T, s *shop)

func setTenant(ctx context.Context, conn *pgx.Conn) error {
	return conn.PgConn().Exec(ctx, "SET app.tenant = '"+tenantOf(ctx)+"'").Close() // bypasses the tracers
}

func noHook(*pgxpool.Config) {}

func prepareConn(config *pgxpool.Config) {
	config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		err := setTenant(ctx, conn)

		return err == nil, err
	}
}

func afterConnect(config *pgxpool.Config) { config.AfterConnect = setTenant }

func traceQueries(config *pgxpool.Config) { config.ConnConfig.Tracer = tracer{onQuery: true} }

func traceAcquire(config *pgxpool.Config) { config.ConnConfig.Tracer = tracer{} }

// tracer cannot return errors. They show as wrong signatures.
type tracer struct{ onQuery bool }

func (tr tracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	if tr.onQuery {
		_ = setTenant(ctx, conn)
	}

	return ctx
}

func (tracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (tracer) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	return ctx
}

func (tr tracer) TraceAcquireEnd(ctx context.Context, _ *pgxpool.Pool, data pgxpool.TraceAcquireEndData) {
	if !tr.onQuery && data.Err == nil {
		_ = setTenant(ctx, data.Conn)
	}
}

func pgxPool(configure func(*pgxpool.Config)) opener {
	return func(t *testing.T, s *shop) {
		t.Helper()
		s.sharePool(t, configure)
	}
}

func stdlibHooks(t *testing.T, s *shop) {
	t.Helper()

	config, err := pgx.ParseConfig(s.dsn)
	require.OK(t, err)

	s.connect(t, stdlib.GetConnector(*config, stdlib.OptionAfterConnect(setTenant), stdlib.OptionResetSession(setTenant)))
}

func mysqlBeforeConnect(t *testing.T, s *shop) {
	t.Helper()

	config, err := mysql.ParseDSN(s.dsn)
	require.OK(t, err)
	require.OK(t, config.Apply(mysql.BeforeConnect(func(ctx context.Context, config *mysql.Config) error {
		config.Params["@tenant"] = "'" + tenantOf(ctx) + "'"

		return nil
	})))

	connector, err := mysql.NewConnector(config)
	require.OK(t, err)

	s.connect(t, connector)
}

// moments say when a wrapper of the driver sets the tenant.
type moments struct{ connect, reset, begin, exec bool }

func wrapped(at moments) opener {
	return func(t *testing.T, s *shop) {
		t.Helper()

		var err error

		w := wrapper{at: at, setting: "app.tenant"}

		switch s.admin.Engine {
		case testdb.MySQL:
			w.setting = "@tenant"
			w.Connector, err = mysql.MySQLDriver{}.OpenConnector(s.dsn)
		case testdb.PQ:
			w.Connector, err = pq.NewConnector(s.dsn)
		default:
			w.Connector, err = stdlib.GetDefaultDriver().(driver.DriverContext).OpenConnector(s.dsn)
		}

		require.OK(t, err)
		s.connect(t, w)
	}
}

type wrapper struct {
	driver.Connector

	at      moments
	setting string
}

func (w wrapper) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := w.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}

	conn := &wrappedConn{fullConn: inner.(fullConn), at: w.at, setting: w.setting}
	if err := conn.setIf(ctx, w.at.connect); err != nil {
		return nil, errors.Join(err, inner.Close())
	}

	return conn, nil
}

type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
}

type wrappedConn struct {
	fullConn

	at      moments
	setting string
}

func (c *wrappedConn) setIf(ctx context.Context, isDue bool) (err error) {
	if isDue {
		_, err = c.fullConn.ExecContext(ctx, "SET "+c.setting+" = '"+tenantOf(ctx)+"'", nil)
	}

	return err
}

func (c *wrappedConn) ResetSession(ctx context.Context) error {
	if err := c.fullConn.ResetSession(ctx); err != nil {
		return err
	}

	return c.setIf(ctx, c.at.reset)
}

func (c *wrappedConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	if err := c.setIf(ctx, c.at.begin); err != nil {
		return nil, err
	}

	return c.fullConn.BeginTx(ctx, opts)
}

func (c *wrappedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.setIf(ctx, c.at.exec); err != nil {
		return nil, err
	}

	return c.fullConn.ExecContext(ctx, query, args)
}
