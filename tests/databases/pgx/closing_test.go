package pgx_test

// These tests count the goroutines of the process, so they do not run in parallel. They fail if pgx renames the field
// that pgxinbox/closing.go reads.

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// noteGoroutines returns a function that waits until all goroutines that start from now on have ended.
func noteGoroutines(t *testing.T) (requireNoMore func()) {
	t.Helper()

	earlier := goleak.IgnoreCurrent()

	return func() {
		t.Helper()

		err := goleak.Find(earlier)
		for began := time.Now(); err != nil && time.Since(began) < require.Patience; {
			err = goleak.Find(earlier)
		}

		require.OK(t, err)
	}
}

// beginClose calls the pool's Close, and returns a channel that is closed when that call has returned.
func (a *adopter) beginClose() <-chan struct{} {
	closed := make(chan struct{})

	go func() {
		defer close(closed)

		a.pool.Close()
	}()

	return closed
}

var lives = map[string]struct {
	opts []inbox.Option
	live func(t *testing.T, a *adopter)
}{
	"without an event": {live: func(*testing.T, *adopter) {}},
	"without a router": {live: func(t *testing.T, a *adopter) { require.OK(t, a.deliver("order-1")) }},
	"without connections": {live: func(t *testing.T, a *adopter) {
		a.pool.Reset()
		require.Eventually(t, "the pool is empty", func() bool { return a.pool.Stat().TotalConns() == 0 })
	}},
	"with unsent messages": {live: func(t *testing.T, a *adopter) {
		fixture.NewInvoicing(t, a.Inbox).LeaveUnsent(t, "order-1")
	}},
	"after a router":           {opts: []inbox.Option{inbox.WithRetention(30 * 24 * time.Hour)}, live: runRouter},
	"after batches":            {opts: []inbox.Option{inbox.WithBatching(16)}, live: runRouter},
	"after a Subscribe loop":   {live: runSubscribeLoop},
	"after an outage":          {live: recoverFromOutage},
	"after its DB has closed":  {live: func(t *testing.T, a *adopter) { require.OK(t, a.Inbox.DB().Close()) }},
	"after a prepared request": {live: leavePrepared},
}

func runRouter(t *testing.T, a *adopter) {
	router, orders, refunds := running.NewRouter(t), running.NewBroker(), running.NewBroker()

	var broker fixture.Invoicing

	invoices, err := a.Inbox.Publisher("invoices", &broker)
	require.OK(t, err)

	router.AddPlugin(a.Inbox.Plugin)
	router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
		invoice := message.NewMessageWithContext(msg.Context(), "invoice of "+msg.UUID, nil)

		return errors.Join(a.chargeFor(msg), invoices.Publish("invoices", invoice))
	}).AddMiddleware(a.Inbox.Middleware)

	_, err = a.Inbox.AddConsumerHandler(router, "refunding", "refunds", refunds, a.chargeFor)
	require.OK(t, err)

	stop := running.Run(t, router)
	defer stop()

	orders.DeliverIDs(t, "order-1", "order-1")
	refunds.DeliverIDs(t, "refund-1", "refund-1")
	a.AwaitOnce(t, "order-1", "refund-1")
	require.Equal(t, "messages", broker.Sent(), []string{"invoice of order-1"})
}

func runSubscribeLoop(t *testing.T, a *adopter) {
	orders := running.NewBroker()

	stored, err := a.Inbox.Subscriber("billing", orders)
	require.OK(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	messages, err := stored.Subscribe(ctx, "orders")
	require.OK(t, err)
	orders.DeliverIDs(t, "order-1")

	msg := require.Await(t, "the stored message", messages)
	require.OK(t, inbox.InTx(msg.Context(), func(*sql.Tx) error { return a.chargeFor(msg) }))
	msg.Ack()
	a.AwaitOnce(t, "order-1")
}

// deliverInOutage returns when an event is waiting for the database.
func (a *adopter) deliverInOutage(t *testing.T) (handled <-chan error, plugIn func()) {
	t.Helper()
	require.OK(t, a.deliver("order-1"))

	plugIn = a.line.Unplug()
	handled = running.Go(func() error { return a.deliver("order-2") })

	require.Eventually(t, "the inbox reports the outage", func() bool { return len(a.Log.Errors()) > 0 })

	return handled, plugIn
}

func recoverFromOutage(t *testing.T, a *adopter) {
	handled, plugIn := a.deliverInOutage(t)

	plugIn()
	require.OK(t, require.Await(t, "the event", handled))
	a.RequireOnce(t, "order-1", "order-2")
}

func leavePrepared(t *testing.T, a *adopter) {
	insert, err := a.Inbox.DB().PrepareContext(t.Context(), a.InsertEffect()) //nolint:sqlclosecheck // as a repository does
	require.OK(t, err)

	for range 4 {
		_, err = insert.ExecContext(t.Context(), "request")
		require.OK(t, err)
	}
}

//nolint:paralleltest // counts goroutines
func TestClosingThePoolEndsAllGoroutines(t *testing.T) {
	for name, c := range lives {
		t.Run(name, func(t *testing.T) {
			a, config := newShop(t)
			requireNoMore := noteGoroutines(t)

			a.adopt(t, config, c.opts...)
			c.live(t, a)

			require.Await(t, "the pool's Close", a.beginClose())
			requireNoMore()
		})
	}
}

func TestClosingThePoolLetsARunningHandlerCommit(t *testing.T) { //nolint:paralleltest // counts goroutines
	a, config := newShop(t)
	requireNoMore := noteGoroutines(t)
	a.adopt(t, config)

	var closed <-chan struct{}

	require.OK(t, a.Handle("order-1", func(ctx context.Context) error {
		closed = a.beginClose()

		require.Eventually(t, "the inbox's database is closed", func() bool { return store.IsPoolClosed(a.Inbox.Migrate(t.Context())) })

		return errors.Join(a.charge(ctx, "Pool"), a.Write(ctx, "DB"))
	}))

	require.Await(t, "the pool's Close", closed)
	a.RequireOnce(t, "Pool", "DB")
	requireNoMore()
}

// database/sql hands a connection to the next caller that waits, and the pgx pool does not get it back.
func TestClosingABusyPoolDoesNotHang(t *testing.T) { //nolint:paralleltest // counts goroutines
	a, config := newShop(t)
	config.MaxConns = 1
	requireNoMore := noteGoroutines(t)
	a.adopt(t, config)

	ended := running.Go(func() error {
		return running.Concurrently(16, func(int) (err error) {
			for err == nil {
				err = a.Write(t.Context(), watermill.NewUUID())
			}

			return err
		})
	})

	require.Eventually(t, "the requests are running", func() bool { return a.Count(t, "effects") > 50 })
	require.Await(t, "the pool's Close", a.beginClose())
	require.ErrorNames(t, require.Await(t, "the requests", ended), "closed")
	requireNoMore()
}

func TestClosingThePoolEndsTheWaitInAnOutage(t *testing.T) { //nolint:paralleltest // counts goroutines
	a, config := newShop(t)
	requireNoMore := noteGoroutines(t)
	a.adopt(t, config)

	handled, _ := a.deliverInOutage(t)

	require.Await(t, "the pool's Close", a.beginClose())
	require.ErrorNames(t, require.Await(t, "the event", handled), "closed")
	requireNoMore()
}

// A deferred Close often runs before the deferred cancellation that stops the rest of a service.
func TestClosingThePoolDoesNotWaitForIdleConsumers(t *testing.T) { //nolint:paralleltest // counts goroutines
	a, config := newShop(t)
	requireNoMore := noteGoroutines(t)
	a.adopt(t, config)

	router, orders := running.NewRouter(t), running.NewBroker()

	stored, err := a.Inbox.Subscriber("billing", orders)
	require.OK(t, err)
	router.AddConsumerHandler("billing", "orders", stored, a.chargeFor).AddMiddleware(a.Inbox.Middleware)

	stopRouter, stopUpkeep := running.Run(t, router), fixture.StartUpkeep(t, a.Inbox)

	orders.DeliverIDs(t, "order-1")
	a.AwaitOnce(t, "order-1")

	require.Await(t, "the pool's Close", a.beginClose())
	stopRouter()
	stopUpkeep()
	requireNoMore()
}

func TestAFailedNewLeavesNothingBehind(t *testing.T) { //nolint:paralleltest // counts goroutines
	pool, err := pgxpool.New(t.Context(), testdb.Open(t, testdb.PGX).DSN)
	require.OK(t, err)
	t.Cleanup(pool.Close)

	requireNoMore := noteGoroutines(t)

	_, _, err = pgxinbox.New(nil)
	require.ErrorNames(t, err, "pool is nil")

	_, _, err = pgxinbox.New(pool, inbox.WithBatching(2), nil)
	require.ErrorNames(t, err, "option 2 of 2 is nil")

	_, _, err = pgxinbox.New(pool, inbox.WithBatching(-1))
	require.ErrorNames(t, err, "WithBatching(-1)")

	requireNoMore()
	require.OK(t, pool.Ping(t.Context()))
}
