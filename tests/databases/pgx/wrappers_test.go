package pgx_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/tracedriver"
)

// hidden has the methods of a connection, but no exported field that leads to the connection.
type hidden interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.NamedValueChecker
}

type (
	withUnwrap struct{ hidden }
	withRaw    struct{ hidden }
	withField  struct {
		hidden

		Inner driver.Conn
	}
)

func (c withUnwrap) Unwrap() driver.Conn { return c.hidden }
func (c withRaw) Raw() driver.Conn       { return c.hidden }

type wrappingConnector struct {
	driver.Connector

	wrap func(hidden) driver.Conn
}

func (c wrappingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}

	return c.wrap(inner.(hidden)), nil
}

type wrapper = func(driver.Connector) driver.Connector

func wrapping(wrap func(hidden) driver.Conn) wrapper {
	return func(c driver.Connector) driver.Connector { return wrappingConnector{c, wrap} }
}

var (
	byUnwrap = wrapping(func(c hidden) driver.Conn { return withUnwrap{c} })
	byRaw    = wrapping(func(c hidden) driver.Conn { return withRaw{c} })
	byField  = wrapping(func(c hidden) driver.Conn { return withField{c, c} })
)

// forEachWrapping runs test on a service whose inbox has wrappers that the core sees through, the innermost first.
func forEachWrapping(t *testing.T, test func(t *testing.T, s *service, wrapped *sql.DB)) {
	t.Helper()

	for name, wrappers := range map[string][]wrapper{
		"Datadog's shape":            {tracedriver.Wrap},
		"Datadog's shape, pipelined": {pgxinbox.Pipelined, tracedriver.Wrap},
		"Unwrap":                     {byUnwrap},
		"Raw":                        {byRaw},
		"an exported field":          {byField},
		"all of them":                {byRaw, tracedriver.Wrap, byUnwrap, byField, byRaw},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db := testdb.OpenWithEffects(t, testdb.PGX)

			pool, err := pgxpool.New(t.Context(), db.DSN+"&pool_max_conns=10")
			require.OK(t, err)
			t.Cleanup(pool.Close)

			connector := stdlib.GetPoolConnector(pool)
			for _, wrap := range wrappers {
				connector = wrap(connector)
			}

			wrapped := db.WithPool(t, sql.OpenDB(connector))
			wrapped.SetMaxIdleConns(0)

			billing := fixture.New(t, wrapped, inbox.WithoutPreparedStatements(), fixture.Consumer("billing"))
			test(t, &service{Service: billing, pool: pool, effects: pgx.Identifier{db.Schema, "effects"}}, wrapped.DB)
		})
	}
}

// writeBothWays writes through a pool of pgxinbox, and through the transaction in the context.
func (s *service) writeBothWays(ctx context.Context, pool *pgxinbox.Pool) error {
	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return s.insert(ctx, tx, "by Pool") })
	if err != nil {
		return err
	}

	tx, _ := pgxinbox.TxFromContext(ctx)

	return s.copyAll(ctx, tx, "by TxFromContext")
}

// dd-trace-go 1779
func TestPgxWorksBehindEachWrapperThatTheCoreSeesThrough(t *testing.T) {
	t.Parallel()

	forEachWrapping(t, func(t *testing.T, s *service, _ *sql.DB) {
		pool := pgxinbox.NewPool(s.Inbox, s.pool)
		write := func(ctx context.Context) error { return s.writeBothWays(ctx, pool) }

		err := s.Handle("e1", func(ctx context.Context) error { return errors.Join(write(ctx), errUnlucky) })
		require.Equal(t, "error", err.Error(), errUnlucky.Error())
		s.RequireOnce(t)

		for range 2 {
			require.OK(t, s.Handle("e1", write))
		}

		s.RequireOnce(t, "by Pool", "by TxFromContext")
		s.Log.RequireWarnings(t)
	})
}

// This follows CHANGELOG.md.
func TestAPoolAllowsAFailedStatementAndOpenRowsBehindAWrapper(t *testing.T) {
	t.Parallel()

	forEachWrapping(t, func(t *testing.T, s *service, _ *sql.DB) {
		pool := pgxinbox.NewPool(s.Inbox, s.pool)

		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			_, _ = pool.Exec(ctx, "SELECT 1 / 0")

			var event string

			rows, _ := pool.Query(ctx, "VALUES ('first'), ('second')")
			_, err := pgx.ForEachRow(rows, []any{&event}, func() error {
				_, err := pool.Exec(ctx, s.InsertEffect(), event)

				return err
			})

			return err
		}))
		s.RequireOnce(t, "first", "second")
	})
}

func TestRequireOnceFailsEachCallOfPgxBehindAWrapper(t *testing.T) {
	t.Parallel()

	forEachWrapping(t, func(t *testing.T, s *service, wrapped *sql.DB) {
		env := inboxtest.NewWith(t, wrapped, inbox.Postgres, inbox.WithTable(s.DB.Inbox()), inbox.WithoutPreparedStatements())
		pool := pgxinbox.NewPool(env.Inbox, s.pool)
		failures := 0

		charge := func(msg *message.Message) error {
			_, err := pool.Exec(msg.Context(), s.InsertEffect(), "charge")
			if err != nil && msg.Context().Err() == nil {
				failures++
			}

			return err
		}

		count := inboxtest.Count(t, "SELECT count(*) FROM "+s.Table("effects"))
		inboxtest.RequireOnce(t, env, charge, message.NewMessage("e1", nil), count)
		require.Equal(t, "injected failures of the pool's statement", failures, 1)

		write := func(msg *message.Message) error { return s.writeBothWays(msg.Context(), pool) }
		count = inboxtest.Count(t, "SELECT count(*) FROM "+s.Table("effects")+" WHERE event = 'by TxFromContext'")
		inboxtest.RequireOnce(t, env, write, message.NewMessage("e2", nil), count)
	})
}
