package pgx_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// startOnNew2 starts a service whose pool has a minimum size that a copy with one connection must not inherit.
func startOnNew2(t *testing.T, options pgxpool.Options, opts ...inbox.Option) (*service, *pgxinbox.Pool) {
	t.Helper()

	const settings = "&pool_max_conns=2&pool_min_conns=2&pool_min_idle_conns=2&default_query_exec_mode=cache_describe"

	db := testdb.OpenWithEffects(t, testdb.PGX)

	pool, err := pgxpool.New2(t.Context(), db.DSN+settings, options)
	require.OK(t, err)

	s := newServiceOn(t, db, pool, opts...)

	return s, pgxinbox.NewPool(s.Inbox, pool)
}

func TestTheHooksOfNew2WorkWithoutAFurtherConnection(t *testing.T) {
	t.Parallel()

	var isFull atomic.Bool

	options := pgxpool.Options{PrepareConn: setTenant}
	options.Connection.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if isFull.Load() {
			return nil, errors.New("too many connections")
		}

		return new(net.Dialer).DialContext(ctx, network, address)
	}

	s, pool := startOnNew2(t, options)
	require.Eventually(t, "the pool has connected", func() bool { return s.pool.Stat().IdleConns() == 2 })
	isFull.Store(true)

	var got string

	require.OK(t, s.Handle("order-1", func(ctx context.Context) error {
		return pool.QueryRow(as(ctx, "acme"), "SHOW app.tenant").Scan(&got)
	}))
	require.Equal(t, "tenant", got, "acme")
}

func TestTheConnectorsOfConnect2(t *testing.T) {
	t.Parallel()

	for name, open := range map[string]func(dsn string) *sql.DB{
		"OpenDB2":       func(dsn string) *sql.DB { return stdlib.OpenDB2(dsn, stdlib.Options2{}) },
		"GetConnector2": func(dsn string) *sql.DB { return sql.OpenDB(stdlib.GetConnector2(dsn, stdlib.Options2{})) },
		"Pipelined": func(dsn string) *sql.DB {
			return sql.OpenDB(pgxinbox.Pipelined(stdlib.GetConnector2(dsn, stdlib.Options2{})))
		},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, name, func(t *testing.T, db *testdb.DB) {
			opened := db.WithPool(t, open(db.DSN))

			s := fixture.New(t, opened, fixture.Consumer("billing"))
			pool := pgxinbox.NewPool(s.Inbox, nil)

			for _, result := range []error{errDeclined, nil, nil} {
				require.ErrorIs(t, s.Handle("order-1", func(ctx context.Context) error {
					_, err := pool.Exec(ctx, db.InsertEffect(), "pgx")

					return cmp.Or(err, s.Write(ctx, "sql"), result)
				}), result)
			}

			db.RequireOnce(t, "pgx", "sql")
			s.Log.RequireWarnings(t)
		})
	}
}
