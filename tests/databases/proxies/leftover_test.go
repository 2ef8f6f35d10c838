//go:build linux && !sharedservers

package proxies_test

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// If a client sends a statement in two round trips, outside of a transaction, each may go to another connection. There,
// the second trip may run a statement that another client has prepared, and return its answer. The inbox must not
// decide anything by such an answer. Here, the other statement returns true, which an inbox that looks up a new event
// could take for "is known".
func TestPgBouncerWithClientsThatLeaveStatementsBehind(t *testing.T) {
	t.Parallel()

	for _, way := range unprepared {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()

			proxy := startProxy(t)
			db := openThrough(t, proxy, way.engine, way.settings)

			var (
				runs    atomic.Int32
				h       = charge(db, &runs)
				publish = startConsumer(t, db.New(t, inbox.WithoutPreparedStatements()), h)
				ids     = running.Numbered("event-%d", 50)
			)

			leaveStatementsBehind(t, proxy)

			for _, id := range ids {
				for range 2 { // after the second, which is a duplicate, the inbox looks events up first
					require.OK(t, publish(id))
				}
			}

			requireAllOnce(t, db, ids...)
		})
	}
}

// startConsumer runs a handler without outputs in a router. publish returns when the message was acked.
func startConsumer(t *testing.T, ib *inbox.Inbox, h message.HandlerFunc) (publish func(id string) error) {
	t.Helper()

	router := message.NewDefaultRouter(watermill.NopLogger{})
	pubsub := running.NewPubSub(t)

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", pubsub, fixture.WithoutOutputs(h))
	running.Run(t, router)

	return func(id string) error { return pubsub.Publish("orders", message.NewMessage(id, nil)) }
}

// leaveStatementsBehind runs other clients through the proxy until the test ends. Their program is correct: each sends
// a query in one round trip. There are more clients than connections, so that no connection is idle for long.
func leaveStatementsBehind(t *testing.T, proxy string) {
	t.Helper()

	other, err := sql.Open("pgx", proxy+"&default_query_exec_mode=exec")
	require.OK(t, err)

	ctx, cancel := context.WithCancel(context.Background())

	var clients sync.WaitGroup

	for range 2 * servers.PgBouncerPoolSize {
		clients.Go(func() {
			for ctx.Err() == nil {
				var answer bool
				if err := other.QueryRowContext(context.Background(), `SELECT $1::text <> ''`, "a").Scan(&answer); err != nil {
					t.Error(err)

					return
				}
			}
		})
	}

	t.Cleanup(func() {
		cancel()
		clients.Wait()
		require.OK(t, other.Close())
	})
}
