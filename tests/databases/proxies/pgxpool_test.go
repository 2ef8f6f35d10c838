//go:build linux && !sharedservers

package proxies_test

import (
	"cmp"
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The pool of pgxinbox.New has no name, so the tests change the durations of all pools, and are not parallel.
func adoptBehindProxy(t *testing.T, change func(*timing.Durations)) (*testdb.DB, *inbox.Inbox, *pgxinbox.Pool) {
	t.Helper()

	db := openThrough(t, startProxy(t), testdb.PGX, "&default_query_exec_mode=cache_describe")

	// Each connection gets a new random id from PgBouncer.
	pool, err := pgxpool.New(t.Context(), db.DSN+"&pool_max_conns=4&pool_max_conn_lifetime=1ms")
	require.OK(t, err)
	t.Cleanup(pool.Close)
	t.Cleanup(timing.Set((*sql.DB)(nil), change))

	ib, joined, err := pgxinbox.New(pool, inbox.WithTable(db.Inbox()), inbox.WithLogger(fixture.NewLog()), fixture.Consumer("billing"))
	require.OK(t, err)
	require.OK(t, ib.Migrate(t.Context()))

	return db, ib, joined
}

func TestASlowReadOutsideTheTransactionFailsNoEventBehindPgBouncer(t *testing.T) { //nolint:paralleltest // see adoptBehindProxy
	db, ib, pool := adoptBehindProxy(t, func(d *timing.Durations) { d.Bypass = 20 * time.Millisecond })
	ids := running.Numbered("order-%d", 20)

	for _, id := range ids {
		require.OK(t, fixture.Handle(ib, message.NewMessage(id, nil), func(ctx context.Context) error {
			_, readErr := pool.Exec(inbox.WithoutTx(ctx), "SELECT pg_sleep(0.06)")
			_, writeErr := pool.Exec(ctx, db.InsertEffect(), id)

			return cmp.Or(readErr, writeErr)
		}))
	}

	db.RequireOnce(t, ids...)
}

func TestAStatementThatWaitsForItsOwnHandlerFailsTheAttemptBehindPgBouncer(t *testing.T) { //nolint:paralleltest // see adoptBehindProxy
	db, ib, pool := adoptBehindProxy(t, func(d *timing.Durations) { d.Bypass, d.Idle = 20*time.Millisecond, 600*time.Millisecond })
	require.OK(t, db.WriteEffect(t.Context(), db, "account"))

	for _, id := range running.Numbered("order-%d", 5) {
		failed := running.Go(func() error {
			return fixture.Handle(ib, message.NewMessage(id, nil), func(ctx context.Context) error {
				update := "UPDATE " + db.Table("effects") + " SET note = 'changed'"
				_, inside := pool.Exec(ctx, update)
				_, outside := pool.Exec(inbox.WithoutTx(ctx), update)

				return cmp.Or(inside, outside)
			})
		})

		require.ErrorNames(t, require.Await(t, "the end of the attempt", failed), "a statement outside its transaction")
	}
}
