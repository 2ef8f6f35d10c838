package pgx_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// repositoryPool has the methods that ordinary repositories call. For them, changing the type of a field is enough.
type repositoryPool interface {
	anyPool
	Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, query string, args ...any) (pgx.Rows, error)
	BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error)
	CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (int64, error)
	Ping(ctx context.Context) error
}

var _, _ repositoryPool = (*pgxpool.Pool)(nil), (*pgxinbox.Pool)(nil)

// adopter is a service that has called pgxinbox.New. Its embedded database is another pool, to look at the results.
type adopter struct {
	*fixture.Service

	pool   *pgxpool.Pool
	joined *pgxinbox.Pool
	line   *wire.Wire // between pool and the server
}

// newShop returns a service that has a database and a wire, but no pool yet.
func newShop(t *testing.T) (a *adopter, config *pgxpool.Config) {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.PGX)
	remote, line := db.ThroughWire(t)

	config, err := pgxpool.ParseConfig(remote.DSN)
	require.OK(t, err)

	config.MaxConns = 4 // pgx's default, unless the machine has more processors

	return &adopter{Service: &fixture.Service{DB: db, Log: fixture.NewLog()}, line: line}, config
}

func (a *adopter) adopt(t *testing.T, config *pgxpool.Config, opts ...inbox.Option) {
	t.Helper()

	var err error

	a.pool, err = pgxpool.NewWithConfig(t.Context(), config)
	require.OK(t, err)
	t.Cleanup(a.pool.Close)

	opts = append(opts, inbox.WithTable(a.DB.Inbox()), inbox.WithLogger(a.Log), fixture.Consumer("billing"))

	a.Inbox, a.joined, err = pgxinbox.New(a.pool, opts...)
	require.OK(t, err)
	require.OK(t, a.Inbox.Migrate(t.Context()))
}

// startShop returns a service that has adopted a pool with pgx's defaults.
func startShop(t *testing.T) *adopter {
	t.Helper()

	a, config := newShop(t)
	a.adopt(t, config)

	return a
}

// charge writes an effect in a transaction of the repository.
func (a *adopter) charge(ctx context.Context, effect string) error {
	return pgx.BeginFunc(ctx, a.joined, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, a.InsertEffect(), effect)

		return err
	})
}

func (a *adopter) chargeFor(msg *message.Message) error { return a.charge(msg.Context(), msg.UUID) }

func (a *adopter) deliver(id string) error {
	return a.Handle(id, func(ctx context.Context) error { return a.charge(ctx, id) })
}

func TestNewCommitsEachWayToWriteOnceInEachQueryMode(t *testing.T) {
	t.Parallel()

	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()

			a, config := newShop(t)
			config.MaxConns, config.ConnConfig.DefaultQueryExecMode = 1, mode
			a.adopt(t, config)

			write := func(ctx context.Context) error {
				tx, _ := pgxinbox.TxFromContext(ctx)
				_, err := tx.Exec(ctx, a.InsertEffect(), "TxFromContext")

				return errors.Join(err, a.charge(ctx, "Pool"), a.Write(ctx, "DB"))
			}

			require.ErrorIs(t, a.Handle("order-1", func(ctx context.Context) error { return errors.Join(write(ctx), io.EOF) }), io.EOF)
			require.OK(t, a.Handle("order-1", write))
			require.OK(t, a.Handle("order-1", write))
			a.RequireOnce(t, "TxFromContext", "Pool", "DB")
			a.Log.RequireWarnings(t)

			if mode != pgx.QueryExecModeCacheStatement { // PgBouncer may run the next transaction in another session
				var prepared int

				require.OK(t, a.Handle("order-2", func(ctx context.Context) error {
					return a.joined.QueryRow(ctx, "SELECT count(*) FROM pg_prepared_statements").Scan(&prepared)
				}))
				require.Equal(t, "prepared statements", prepared, 0)
			}
		})
	}
}

func TestNewSharesThePoolWithWebRequests(t *testing.T) {
	t.Parallel()

	for _, size := range []int32{1, 4} {
		t.Run(fmt.Sprint("a pool of ", size), func(t *testing.T) {
			t.Parallel()

			a, config := newShop(t)
			config.MaxConns = size
			a.adopt(t, config)

			events, requests := running.Numbered("order-%d", 24), running.Numbered("request-%d", 24)

			require.OK(t, running.Concurrently(len(events), func(i int) error {
				return errors.Join(a.deliver(events[i]), a.charge(t.Context(), requests[i]), a.deliver(events[i]))
			}))
			a.RequireOnce(t, append(events, requests...)...)
			a.Log.RequireWarnings(t)

			require.Eventually(t, "the inbox has returned all connections", func() bool { return a.pool.Stat().AcquiredConns() == 0 })
		})
	}
}

func TestNewLeavesAConnectionForWebRequests(t *testing.T) {
	t.Parallel()

	a, config := newShop(t)
	a.adopt(t, config)

	const handlers = 8

	entered := make(chan struct{}, handlers)
	busy, finish := context.WithCancel(t.Context())

	defer finish()

	ended := running.Go(func() error {
		return running.Concurrently(handlers, func(i int) error {
			return a.Handle(fmt.Sprint("order-", i), func(context.Context) error {
				entered <- struct{}{}

				<-busy.Done()

				return nil
			})
		})
	})

	for range config.MaxConns - 1 {
		require.Await(t, "a handler", entered)
	}

	request, cancel := context.WithTimeout(t.Context(), require.Patience)
	defer cancel()

	require.OK(t, a.charge(request, "request"))
	require.Equal(t, "further handlers", len(entered), 0)

	finish()
	require.OK(t, require.Await(t, "the handlers", ended))
}

func TestNewAddsNoRoundTripToATransaction(t *testing.T) {
	t.Parallel()

	a := startShop(t)

	place := func(ctx context.Context, pool repositoryPool) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			err := tx.QueryRow(ctx, "SELECT $1::int", 1).Scan(new(int))
			for range 3 {
				err = errors.Join(err, a.insertOn(ctx, tx))
			}

			return err
		})
	}

	fewest := func(run func(id string) error) int64 { // the first runs prepare statements
		least := int64(math.MaxInt64)

		for _, id := range running.Numbered("order-%d", 8) {
			before := a.line.RoundTrips.Load()

			require.OK(t, run(id))

			least = min(least, a.line.RoundTrips.Load()-before)
		}

		return least
	}

	require.Equal(t, "round trips before", fewest(func(string) error { return place(t.Context(), a.pool) }), 6)
	require.Equal(t, "round trips after", fewest(func(id string) error {
		return a.Handle(id, func(ctx context.Context) error { return place(ctx, a.joined) })
	}), 6)
}

func (a *adopter) insertOn(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, a.InsertEffect(), "charge")

	return err
}

func TestNewCallsTheHookThatSetsATenant(t *testing.T) {
	t.Parallel()

	a, config := newShop(t)
	config.PrepareConn = setTenant
	a.adopt(t, config)

	want := identities(t.Context(), a.pool, 0)

	require.OK(t, a.Handle("order-1", func(ctx context.Context) error {
		require.Equal(t, "the tenants in a handler", identities(ctx, a.joined, 0), want)

		return nil
	}))
	require.Equal(t, "the tenants in a request", identities(t.Context(), a.joined, 0), want)
}
