package tools_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/uptrace/bun/driver/pgdriver"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The limit is stated in docs/supported.md.
func TestAQuerysTimeoutOnPgdriver(t *testing.T) {
	t.Parallel()

	const timeout = 100 * time.Millisecond

	// query runs a slow query with a timeout in a handler. It returns the query's time and the attempt's error.
	query := func(t *testing.T, db *testdb.DB, slow time.Duration, wrap func(context.Context) context.Context) (took time.Duration, err error) {
		pool := db.WithPool(t, sql.OpenDB(pgdriver.NewConnector(pgdriver.WithDSN(db.DSN), pgdriver.WithReadTimeout(require.Patience))))

		s := fixture.New(t, pool, fixture.Consumer("billing"))

		err = s.Handle("order-1", func(ctx context.Context) error {
			limited, cancel := context.WithTimeout(wrap(ctx), timeout)
			defer cancel()

			began := time.Now()
			_ = s.Inbox.DB().QueryRowContext(limited, "SELECT pg_sleep($1)::text", slow.Seconds()).Scan(new(string))
			took = time.Since(began)

			return s.Write(ctx, "charge")
		})

		return took, err
	}

	engines := []testdb.Engine{testdb.PQ}

	testdb.ForEach(t, engines, "does not interrupt the query in a handler", func(t *testing.T, db *testdb.DB) {
		const slow = 10 * timeout

		took, _ := query(t, db, slow, func(ctx context.Context) context.Context { return ctx })
		require.Equal(t, "the query has waited for the server", took >= slow, true)
	})

	testdb.ForEach(t, engines, "interrupts a query with WithoutTx", func(t *testing.T, db *testdb.DB) {
		const slow = 10 * time.Second

		took, err := query(t, db, slow, inbox.WithoutTx)
		require.Equal(t, "the query has waited for the server", took >= slow, false)
		require.OK(t, err)
	})
}
