package poisoning_test

// After a query's timeout, later statements look cancelled, so a handler may answer with a bare context.Canceled. The
// database's health must still decide whether the event is held or has failed.

import (
	"context"
	"database/sql"
	"errors"
	"sync"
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

// queryTwice is a repository that repeats a failed query once, and replaces a cancellation's error.
func queryTwice(ctx context.Context, pool *sql.DB, query string) (err error) {
	for range 2 {
		queryCtx, cancel := context.WithTimeout(ctx, time.Second)
		err = pool.QueryRowContext(queryCtx, query).Scan(new(string))

		cancel()

		if err == nil {
			return nil
		}
	}

	if errors.Is(err, context.Canceled) {
		return context.Canceled
	}

	return err
}

// newRouterWithQueue returns a router whose poison queue takes every error at once.
func newRouterWithQueue(t *testing.T, wrap func(message.HandlerMiddleware) message.HandlerMiddleware) (*message.Router, func() []*message.Message) {
	t.Helper()

	router, topic := running.NewRouter(t), running.NewPubSub(t)

	poisonQueue, err := middleware.PoisonQueue(topic, "poison")
	require.OK(t, err)
	router.AddMiddleware(wrap(poisonQueue))

	return router, running.Collect(t, topic, "poison")
}

func TestABareCancellationIsHeldWhileTheDatabaseIsFrozen(t *testing.T) {
	t.Parallel()

	// lib/pq cannot interrupt a query while its server is frozen.
	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, "and then succeeds", func(t *testing.T, direct *testdb.DB) {
		db, line := direct.ThroughWire(t)
		db.SetDuration(t, "ProbeTimeout", time.Second)
		db.SetDuration(t, "MaxProbeBackoff", 100*time.Millisecond)

		s, orders, ids := fixture.New(t, db), running.NewBroker(), running.Numbered("order-%d", 3)
		t.Cleanup(line.Speak)

		var (
			begun    atomic.Int32
			frozen   = make(chan struct{})
			answered sync.Map
		)

		router, poisoned := newRouterWithQueue(t, inbox.FailuresOnly)
		router.AddMiddleware(s.Inbox.Middleware)
		router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
			if _, again := answered.LoadOrStore(msg.UUID, true); again {
				return s.Write(msg.Context(), msg.UUID)
			}

			if int(begun.Add(1)) == len(ids) {
				line.Hush()
				close(frozen)
			}

			<-frozen

			return queryTwice(msg.Context(), s.Inbox.DB(), "SELECT 1")
		})
		running.Run(t, router)

		for _, id := range ids {
			orders <- message.NewMessage(id, nil)
		}

		require.Eventually(t, "an outage or a poison copy", func() bool {
			return len(s.Log.Warnings("database-outage")) > 0 || len(poisoned()) > 0
		})
		line.Speak()

		require.Eventually(t, "the end of each event", func() bool { return len(direct.Effects(t))+len(poisoned()) == len(ids) })
		require.Equal(t, "poisoned", running.UUIDs(poisoned()), nil)
		direct.RequireOnce(t, ids...)
	})
}

func TestAQueryThatIsAlwaysTooSlowFailsItsEvent(t *testing.T) {
	t.Parallel()

	engines := testdb.ExceptPgdriver(testdb.Servers...)
	tooSlow := func(db *testdb.DB, pool *sql.DB) message.NoPublishHandlerFunc {
		return func(msg *message.Message) error { return queryTwice(msg.Context(), pool, db.SlowQuery()) }
	}

	for name, isPlain := range map[string]bool{"which is poisoned on plain Watermill": true, "which is poisoned": false} {
		testdb.ForEach(t, engines, name, func(t *testing.T, db *testdb.DB) {
			pool, orders, wrap := db.DB, running.NewBroker(), inbox.FailuresOnly
			if isPlain {
				wrap = func(queue message.HandlerMiddleware) message.HandlerMiddleware { return queue }
			}

			router, poisoned := newRouterWithQueue(t, wrap)

			if !isPlain {
				ib := fixture.New(t, db).Inbox
				pool = ib.DB()
				router.AddMiddleware(ib.Middleware)
			}

			router.AddConsumerHandler("billing", "orders", orders, tooSlow(db, pool))
			running.Run(t, router)

			orders.DeliverIDs(t, "order")
			require.Eventually(t, "the order is poisoned", func() bool { return len(poisoned()) == 1 })
		})
	}

	testdb.ForEach(t, engines, "which becomes a dead letter", func(t *testing.T, db *testdb.DB) {
		ib, orders, router := fixture.New(t, db).Inbox, running.NewBroker(), running.NewRouter(t)

		_, err := ib.AddConsumerHandler(router, "billing", "orders", orders, tooSlow(db, ib.DB()), inbox.WithoutOrder(), inbox.WithMaxAttempts(1))
		require.OK(t, err)
		running.Run(t, router)

		orders.DeliverIDs(t, "order")
		testdb.AwaitDead(t, ib, 1)
	})
}
