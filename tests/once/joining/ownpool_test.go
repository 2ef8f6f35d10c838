package joining_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A pgx pool need not be the inbox's pool. The handlers' transactions then hold none of its connections, however many they are.
func TestOwnPgxPoolIsWaitedFor(t *testing.T) {
	t.Parallel()

	const slow = 6 * check // twice as long as a statement waits for a pool that handlers hold

	withPoolOfOne := func(sentence string, connecting time.Duration, test func(t *testing.T, s *service, pool *pgxpool.Pool)) {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, sentence, func(t *testing.T, db *testdb.DB) {
			config, err := pgxpool.ParseConfig(db.DSN + "&pool_max_conns=1")
			require.OK(t, err)

			config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
				return errorOf(conn.Exec(ctx, "SELECT pg_sleep($1)", connecting.Seconds()))
			}

			pool, err := pgxpool.NewWithConfig(t.Context(), config)
			require.OK(t, err)
			t.Cleanup(pool.Close)

			test(t, newCounterService(t, db, 5), pool)
		})
	}

	sleepOnPool := func(s *service, pool *pgxpool.Pool, d time.Duration) func(ctx context.Context) error {
		return func(ctx context.Context) error {
			return errorOf(pgxinbox.NewPool(s.Inbox, pool).Exec(inbox.WithoutTx(ctx), "SELECT pg_sleep($1)", d.Seconds()))
		}
	}

	withPoolOfOne("while it connects", slow, func(t *testing.T, s *service, pool *pgxpool.Pool) {
		require.OK(t, s.handle(t, sleepOnPool(s, pool, 0)))
	})

	withPoolOfOne("while another handler's statement runs", 0, func(t *testing.T, s *service, pool *pgxpool.Pool) {
		require.OK(t, errors.Join(s.handleMany(t, 2, sleepOnPool(s, pool, slow))...))
	})

	withPoolOfOne("while the rest of the service queues for it", 0, func(t *testing.T, s *service, pool *pgxpool.Pool) {
		const requests = 60

		served := running.Go(func() error {
			return running.Concurrently(requests, func(int) error {
				return pool.AcquireFunc(t.Context(), func(*pgxpool.Conn) error {
					time.Sleep(slow / requests) // the request's work

					return nil
				})
			})
		})

		require.Eventually(t, "the first request has its connection", func() bool { return pool.Stat().AcquireCount() > 0 })
		require.OK(t, s.handle(t, sleepOnPool(s, pool, 0)))
		require.OK(t, require.Await(t, "the requests", served))
	})
}
