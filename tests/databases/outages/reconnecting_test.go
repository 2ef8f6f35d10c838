package outages_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The connections break, and the server then accepts new connections without answering. Web requests fill the pool
// with such connections, so the probe gets none.
func TestHangingConnectsOnALimitedPoolPoisonNoEvent(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "after broken connections", func(t *testing.T, direct *testdb.DB) {
		const size = 4

		db, line := direct.ThroughWire(t)
		db.SetDuration(t, "ProbeTimeout", 500*time.Millisecond)
		t.Cleanup(line.Speak)

		s, poison, orders := fixture.New(t, db), running.NewPubSub(t), running.NewBroker()
		poisoned := running.Collect(t, poison, "poison")
		db.SetMaxOpenConns(size)

		queue, err := middleware.PoisonQueue(poison, "poison")
		require.OK(t, err)

		var calls atomic.Int32

		router := running.NewRouter(t)
		router.AddMiddleware(inbox.FailuresOnly(queue), s.Inbox.Middleware)
		router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
			if calls.Add(1) == 1 {
				line.Hush()
				line.Cut()

				for range 2 * size {
					go func() { _ = db.PingContext(t.Context()) }()
				}

				require.Eventually(t, "the requests wait", func() bool { return db.Stats().WaitCount >= size })
			}

			return s.Write(msg.Context(), msg.UUID)
		})
		running.Run(t, router)

		order := message.NewMessage("e1", nil)
		orders <- order

		require.Eventually(t, "a verdict", func() bool { return len(poisoned()) > 0 || s.Log.Count("database-outage") > 0 })
		line.Speak()

		require.Await(t, "the ack", order.Acked())
		require.Equal(t, "poisoned", running.UUIDs(poisoned()), nil)
		direct.RequireOnce(t, "e1")
	})
}
