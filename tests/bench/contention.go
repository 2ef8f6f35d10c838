package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

const (
	contendedFlight = 8
	contendedRTT    = time.Millisecond
	webClients      = 2
	maxDeliveries   = 20 // of one event, so that a lasting error ends the benchmark
)

// contender is a way to reach the database.
type contender struct {
	title       string
	driver      string
	inboxDriver string // if the inbox has another driver than the service had before
	prepared    bool
	aim         float64
}

var contenders = []contender{
	{title: "pgx with the connector", driver: "pgx", inboxDriver: pipelined, aim: 0.97},
	{title: "pgx", driver: "pgx", aim: 0.93},
	{title: "MariaDB", driver: "mysql", aim: 0.90},
	{title: "lib/pq, prepared", driver: "pq", prepared: true, aim: 0.85},
	{title: "MariaDB, prepared", driver: "mysql", prepared: true, aim: 0.85},
}

// contention compares a service whose handlers and web requests lock the same rows, on its pool and on Inbox.DB.
func contention(ctx context.Context, b bench) error {
	var aims strings.Builder

	for _, c := range contenders {
		if !slices.Contains(b.drivers, c.driver) && !slices.Contains(b.drivers, c.inboxDriver) {
			continue
		}

		if err := c.compare(ctx, b, &aims); err != nil {
			return err
		}
	}

	fmt.Printf("\n%s", &aims)

	return nil
}

func (c contender) compare(ctx context.Context, b bench, aims *strings.Builder) error {
	db, err := b.openRemote(c.driver, contendedRTT)
	if err != nil {
		return err
	}
	defer db.Close()

	if err := createWarehouse(ctx, db); err != nil {
		return err
	}

	pool, err := b.openRemote(cmp.Or(c.inboxDriver, c.driver), contendedRTT)
	if err != nil {
		return err
	}
	defer pool.Close()

	ib, err := newInbox(pool)
	if err != nil {
		return err
	}
	defer ib.DB().Close()

	before, beforeErr := newWarehouse(ctx, db, dialectOf(db), c.prepared)
	after, afterErr := newWarehouse(ctx, ib.DB(), dialectOf(db), c.prepared)

	if err := firstOf(beforeErr, afterErr); err != nil {
		return err
	}

	noMiddleware := func(h message.HandlerFunc) message.HandlerFunc { return h }
	services := comparison{
		title: c.title,
		reset: func(ctx context.Context) error { return resetWarehouse(ctx, db) },
		variants: []variant{
			{name: "no inbox", run: busyService(before, noMiddleware, b.duration)},
			{name: "inbox", run: busyService(after, ib.Middleware, b.duration), aim: c.aim},
		},
	}

	samples, err := b.compare(ctx, services)
	if err != nil {
		return err
	}

	aims.WriteString(services.aims(samples))

	return nil
}

// busyService returns a run in which handlers and web clients place orders.
func busyService(w warehouse, middleware message.HandlerMiddleware, duration time.Duration) func(context.Context, *meter) error {
	var calls atomic.Int64

	handler := middleware(func(msg *message.Message) ([]*message.Message, error) {
		calls.Add(1)

		return nil, w.placeOrder(msg.Context(), msg.UUID)
	})

	return func(ctx context.Context, m *meter) error {
		var events atomic.Int64

		calls.Store(0)

		stopClients := startWebClients(ctx, w)
		err := each(contendedFlight, duration, func(ctx context.Context, id string) error {
			events.Add(1)

			return deliverUntilAcked(ctx, handler, id)
		})(ctx, m)
		m.sample.requests, m.sample.failedRequests = stopClients()

		if err != nil {
			return err
		}

		m.sample.calls = float64(calls.Load()) / float64(max(events.Load(), 1))

		return w.checkSales(ctx, events.Load()+m.sample.requests-m.sample.failedRequests)
	}
}

func deliverUntilAcked(ctx context.Context, handler message.HandlerFunc, id string) (err error) {
	ctx, cancel := context.WithCancel(ctx) // as subscribers do; drivers then watch the context
	defer cancel()

	for range maxDeliveries {
		if _, err = handler(message.NewMessageWithContext(ctx, id, nil)); err == nil {
			return nil
		}
	}

	return err
}

// startWebClients places orders outside of handlers. stop lets the running requests finish, so that it causes no failure.
func startWebClients(ctx context.Context, w warehouse) (stop func() (sent, failed int64)) {
	var (
		clients      sync.WaitGroup
		stopped      atomic.Bool
		sent, failed atomic.Int64
	)

	for range webClients {
		clients.Go(func() {
			for !stopped.Load() {
				sent.Add(1)

				if err := w.placeOrder(ctx, watermill.NewUUID()); err != nil {
					failed.Add(1)
				}
			}
		})
	}

	return func() (int64, int64) {
		stopped.Store(true)
		clients.Wait()

		return sent.Load(), failed.Load()
	}
}
