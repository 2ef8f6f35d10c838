package pgx_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// The connections break, and the server then accepts new connections without answering. Web requests fill the pool with
// such connections, or with broken ones, whose close hangs too. So the probe gets none.
//
//nolint:paralleltest // changes the durations of all new inboxes, because the sql.DB of pgxinbox.New is out of reach
func TestHangingConnectsOnAPgxPoolPoisonNoEvent(t *testing.T) {
	usual := timing.For(nil)

	t.Cleanup(func() { timing.Set(nil, func(d *timing.Durations) { *d = usual }) })
	timing.Set(nil, func(d *timing.Durations) { d.ProbeTimeout = 500 * time.Millisecond })

	onJoined := func(ctx context.Context, a *adopter) error { return a.Inbox.DB().PingContext(ctx) }
	onOriginal := func(ctx context.Context, a *adopter) error { return a.pool.Ping(ctx) }

	t.Run("requests connect through ib.DB", func(t *testing.T) { breakConnections(t, 1, onJoined) })
	t.Run("requests connect through the original pool", func(t *testing.T) { breakConnections(t, 1, onOriginal) })
	t.Run("requests take broken connections", func(t *testing.T) { breakConnections(t, 4, onOriginal) })
}

func breakConnections(t *testing.T, open int, request func(context.Context, *adopter) error) {
	a, config := newShop(t)
	a.adopt(t, config)
	t.Cleanup(a.line.Speak)

	conns := make([]*pgxpool.Conn, open)
	for i := range conns {
		var err error

		conns[i], err = a.pool.Acquire(t.Context())
		require.OK(t, err)
	}

	for _, conn := range conns {
		conn.Release()
	}

	poison, orders := running.NewPubSub(t), running.NewBroker()
	poisoned := running.Collect(t, poison, "poison")

	queue, err := middleware.PoisonQueue(poison, "poison")
	require.OK(t, err)

	var calls atomic.Int32

	router := running.NewRouter(t)
	router.AddMiddleware(inbox.FailuresOnly(queue), a.Inbox.Middleware)
	router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
		if calls.Add(1) == 1 {
			a.line.Hush()
			a.line.Cut()

			for range 2 * config.MaxConns {
				go func() { _ = request(t.Context(), a) }()
			}

			require.Eventually(t, "the requests fill the pool", func() bool {
				stat := a.pool.Stat()

				return stat.AcquiredConns()+stat.ConstructingConns() == config.MaxConns
			})
		}

		return a.chargeFor(msg)
	})
	running.Run(t, router)

	order := message.NewMessage("e1", nil)
	orders <- order

	require.Eventually(t, "a verdict", func() bool { return len(poisoned()) > 0 || a.Log.Count("database-outage") > 0 })
	a.line.Speak()

	require.Await(t, "the ack", order.Acked())
	require.Equal(t, "poisoned", running.UUIDs(poisoned()), nil)
	a.RequireOnce(t, "e1")
}
