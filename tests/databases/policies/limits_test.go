package policies_test

import (
	"context"
	"database/sql/driver"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const currentTenant = "SELECT coalesce(current_setting('app.tenant', true), '')"

// database/sql gives a waiter either a returned connection, without the pgx pool, or a new connection, without the
// waiter's context and without ResetSession. So stdlib's hook repairs only the first case.
func TestAWaiterMissesThePoolsHook(t *testing.T) {
	t.Parallel()

	reset := []stdlib.OptionOpenDB{stdlib.OptionResetSession(setTenant)}

	for name, c := range map[string]struct {
		opts     []stdlib.OptionOpenDB
		isClosed bool
		want     string
	}{
		"a returned connection":                   {want: "holder"},
		"a returned connection with ResetSession": {opts: reset, want: "waiter"},
		"a new connection with ResetSession":      {opts: reset, isClosed: true, want: ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newShop(t, testdb.PGX)
			s.sharePool(t, prepareConn, c.opts...)
			db := s.newInbox(t).DB()
			s.db.SetMaxOpenConns(1)

			held, err := s.db.Conn(as(t.Context(), "holder"))
			require.OK(t, err)

			defer held.Close()

			var got string

			done := running.Go(func() error { return db.QueryRowContext(as(t.Context(), "waiter"), currentTenant).Scan(&got) })

			require.Eventually(t, "a waiter", func() bool { return s.db.Stats().WaitCount > 0 })

			if c.isClosed {
				require.ErrorIs(t, held.Raw(func(any) error { return driver.ErrBadConn }), driver.ErrBadConn)
			} else {
				require.OK(t, held.Close())
			}

			require.OK(t, require.Await(t, "the request", done))
			require.Equal(t, "the waiter's tenant", got, c.want)
		})
	}
}

// pgx closes a connection whose statement is cancelled, as a worker's poll is when the router stops.
func TestAFailedHookLeavesNoClosedConnectionInThePool(t *testing.T) {
	t.Parallel()

	s := newShop(t, testdb.PGX)
	s.sharePool(t, prepareConn)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	slowTenant := s.admin.Schema + "'; SELECT pg_sleep(60), '"
	done := running.Go(func() error { return s.db.PingContext(as(ctx, slowTenant)) })

	require.Eventually(t, "the hook's statement", func() bool {
		return s.admin.Int(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query ~ '"+s.admin.Schema+"'") > 0
	})
	stop()
	require.ErrorIs(t, require.Await(t, "the cancelled call", done), context.Canceled)

	require.OK(t, byPgx(s, nil)(as(t.Context(), tenants[0])))
}

func TestTheRecipesTenantLastsUntilTheEventCommits(t *testing.T) {
	t.Parallel()

	s := newShop(t, testdb.PGX)
	wrapped(moments{})(t, s)
	s.db.SetMaxOpenConns(1)
	ib := s.newInbox(t, fixture.Consumer("billing"))

	var got string

	require.OK(t, fixture.Handle(ib, message.NewMessage("order-1", nil), func(ctx context.Context) error {
		require.OK(t, byRecipe(s, ib)(as(ctx, tenants[0])))

		return ib.DB().QueryRowContext(ctx, currentTenant).Scan(&got)
	}))
	require.Equal(t, "the tenant after asTenant", got, tenants[0])

	require.OK(t, ib.DB().QueryRowContext(t.Context(), currentTenant).Scan(&got))
	require.Equal(t, "the tenant of the next request", got, "")
}

func TestATransactionOfNewPoolHasNoConnInAHandler(t *testing.T) {
	t.Parallel()

	s := newShop(t, testdb.PGX)
	s.sharePool(t, noHook)
	ib := s.newInbox(t, fixture.Consumer("billing"))

	require.OK(t, fixture.Handle(ib, message.NewMessage("order-1", nil), func(ctx context.Context) error {
		own, _ := pgxinbox.TxFromContext(ctx)
		require.Equal(t, "TxFromContext has a connection", own.Conn() != nil, true)

		return pgx.BeginFunc(ctx, pgxinbox.NewPool(ib, s.pool), func(tx pgx.Tx) error {
			require.Equal(t, "Begin has a connection", tx.Conn() != nil, false)

			return nil
		})
	}))
}
