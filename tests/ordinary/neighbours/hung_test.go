package neighbours_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// pusher is a service on a pool of 4. Three calls of its handler "push" hang, and so take all places.
type pusher struct {
	*fixture.Service

	pushes, orders running.Broker
	hung           []*message.Message
	calls          atomic.Int32
	release        context.CancelFunc // ends the hung calls
}

// startPusher calls before in each call of "push".
func startPusher(t *testing.T, db *testdb.DB, before func(context.Context), opts ...inbox.Option) *pusher {
	t.Helper()
	db.SetDuration(t, "Idle", 400*time.Millisecond)

	p := &pusher{Service: fixture.New(t, db, opts...), pushes: running.NewBroker(), orders: running.NewBroker()}
	db.SetMaxOpenConns(4)

	var released context.Context

	released, p.release = context.WithCancel(t.Context())

	router := running.NewRouter(t)
	router.AddMiddleware(inbox.FailuresOnly(nil), p.Inbox.Middleware)
	router.AddPlugin(p.Inbox.Plugin)
	router.AddConsumerHandler("billing", "orders", p.orders, func(msg *message.Message) error { return p.Write(msg.Context(), msg.UUID) })
	router.AddConsumerHandler("push", "pushes", p.pushes, func(msg *message.Message) error {
		before(msg.Context())
		p.calls.Add(1)
		<-released.Done() // a client without a timeout

		return p.Write(msg.Context(), msg.UUID)
	})
	running.Run(t, router)

	for _, id := range running.Numbered("push-%d", 3) {
		p.hung = append(p.hung, message.NewMessage(id, nil))
		p.pushes <- p.hung[len(p.hung)-1]
	}

	require.Eventually(t, "three hung calls", func() bool { return p.calls.Load() == 3 })

	return p
}

// finish ends the hung calls, which must be acked without a redelivery.
func (p *pusher) finish(t *testing.T) {
	t.Helper()
	p.release()

	for _, msg := range p.hung {
		require.Await(t, "the ack of "+msg.UUID, msg.Acked())
	}
}

func TestHungHandlersGiveWayToAConsumerWithoutAConnection(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "and run again when they return", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Hung", time.Second)
		db.SetDuration(t, "Resume", time.Nanosecond) // the test ends the calls sooner than a real client would

		p, ids := startPusher(t, db, func(context.Context) {}), running.Numbered("order-%d", 36)
		p.orders.DeliverIDs(t, ids...)
		p.finish(t)

		db.RequireOnce(t, append(ids, running.UUIDs(p.hung)...)...)
	})
}

func TestWithTxTimeoutFreesTheConnectionsOfHungHandlers(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "as the log line advises", func(t *testing.T, db *testdb.DB) {
		p := startPusher(t, db, func(context.Context) {}, inbox.WithTxTimeout(3*time.Second))
		p.orders.DeliverIDs(t, "order")

		db.RequireOnce(t, "order")
	})
}

func TestAStarvedConsumerIsLoggedWithoutAFurtherMessage(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		hung   time.Duration
		before func(context.Context)
	}{
		"behind slow handlers":                   {time.Hour, func(context.Context) {}},
		"behind handlers that have their sql.Tx": {time.Millisecond, func(ctx context.Context) { inbox.TxFromContext(ctx) }},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, name, func(t *testing.T, db *testdb.DB) {
			db.SetDuration(t, "Hung", c.hung)
			db.SetDuration(t, "Queueing", time.Second)

			p, order := startPusher(t, db, c.before), message.NewMessage("order", nil)
			p.orders <- order

			var line watermill.CapturedMessage

			require.Eventually(t, "the line", func() bool {
				for _, line = range p.Log.Captured()[watermill.InfoLogLevel] {
					if line.Fields["warning"] == "starved-consumer" {
						return true
					}
				}

				return false
			})
			require.Equal(t, "the consumer and the holders", []any{line.Fields["consumer"], line.Fields["held_by"]}, []any{"billing", "push"})

			p.finish(t)
			require.Await(t, "the ack", order.Acked())
			require.Equal(t, "calls, of which none has given way", p.calls.Load(), 3)
		})
	}
}
