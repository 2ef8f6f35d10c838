package pgxinbox

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// The test fails if an upgrade of pgx, puddle or x/sync removes a field that the package reads.
func TestThePoolHasItsPrivateFields(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		config, err := pgxpool.ParseConfig("host=127.0.0.1 pool_max_conns=1")
		if err != nil {
			t.Fatal(err)
		}

		config.ConnConfig.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
			<-ctx.Done()

			return nil, ctx.Err()
		}

		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		defer pool.Close()

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		for range 3 {
			go func() { _, _ = pool.Acquire(ctx) }()
		}

		synctest.Wait()

		if waiters, isKnown := (&source{pool: pool}).Waiters(); waiters != 2 || !isKnown {
			t.Errorf("got %d waiters behind the first caller; known: %t", waiters, isKnown)
		}

		if bridge.PrivateField[chan struct{}](pool, "closeChan") == nil {
			t.Error("the pool has no closeChan")
		}
	})
}
