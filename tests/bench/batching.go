package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

const batchingLegend = `
unbatched  the inbox, with a transaction for each event
batched    the same with WithBatching(256)
no inbox   the handler in its own transaction, with the same pool and concurrency
ib.DB()    the inbox, with Inbox.DB instead of TxFromContext

The handlers are in workloads.go. The pool has 16 connections.
`

func batching() []inbox.Option { return []inbox.Option{inbox.WithBatching(256)} }

// sharing compares batched and unbatched handlers at several round-trip times. There is no broker.
func sharing(ctx context.Context, b bench) error {
	var aims strings.Builder

	for _, driver := range b.drivers {
		for _, rtt := range b.rtts {
			if err := b.compareWorkloads(ctx, driver, rtt, &aims); err != nil {
				return err
			}
		}
	}

	fmt.Printf("%s\n%s", batchingLegend, &aims)

	return nil
}

func (b bench) compareWorkloads(ctx context.Context, driver string, rtt time.Duration, aims *strings.Builder) error {
	db, err := b.openRemote(driver, rtt)
	if err != nil {
		return err
	}
	defer db.Close()

	if _, err := newHandlers(ctx, db); err != nil { // creates the tables
		return err
	}

	if err := createBalances(ctx, db); err != nil {
		return err
	}

	ping := each(poolSize/2, b.duration/4, func(ctx context.Context, _ string) error { return db.PingContext(ctx) })
	if err := firstOf(ping(ctx, b.meter), ping(ctx, b.meter)); err != nil { // the first run opens the connections
		return err
	}

	fmt.Printf("\n%s with %s added: a round trip takes %.2f ms\n", driver, rtt, 1000*poolSize/2/b.meter.sample.rate)

	for _, w := range workloads {
		if !slices.Contains(b.handlers, w.name) {
			continue
		}

		c := comparison{title: fmt.Sprintf("%s, %s, %d ms", driver, w.name, rtt.Milliseconds()), reset: truncateCharges(db)}
		if c.variants, err = b.workloadVariants(db, w); err != nil {
			return err
		}

		if driver != "mysql" && rtt == time.Millisecond {
			c.variants[1].aim = max(c.variants[1].aim, w.aim)
		}

		samples, err := b.compare(ctx, c)
		if err != nil {
			return err
		}

		aims.WriteString(c.aims(samples))
	}

	return nil
}

func (b bench) workloadVariants(db *sql.DB, w workload) ([]variant, error) {
	unbatched, err := newInbox(db)
	if err != nil {
		return nil, err
	}

	batched, err := newInbox(db, batching()...)
	if err != nil {
		return nil, err
	}

	load := &workloadRun{bench: b}

	handle := func(ctx context.Context, tx dbtx, id string) error {
		load.calls.Add(1)

		return w.handle(ctx, order{db, tx, id})
	}

	behind := func(ib *inbox.Inbox, via access) func(context.Context, string) error {
		handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return nil, handle(msg.Context(), via(msg.Context(), ib), msg.UUID)
		})

		return func(_ context.Context, id string) error {
			_, err := handler(message.NewMessage(id, nil))

			return err
		}
	}

	variants := []variant{
		{name: "unbatched", run: load.measure(behind(unbatched, viaTx))},
		{name: "batched", run: load.measure(behind(batched, viaTx)), aim: 0.95, slow: 1},
	}
	if w.name == "order" {
		variants = append(variants,
			variant{name: "no inbox", run: load.measure(inTx(db, handle))},
			variant{name: "ib.DB()", run: load.measure(behind(unbatched, viaDB))},
			variant{name: "ib.DB(), batched", run: load.measure(behind(batched, viaDB))})
	}

	return variants, nil
}

func truncateCharges(db *sql.DB) func(context.Context) error {
	return func(ctx context.Context) error {
		return execAll(ctx, db, `TRUNCATE bench.charges`, `TRUNCATE bench.inbox`)
	}
}

// workloadRun is the state that the variants of a comparison share.
type workloadRun struct {
	bench

	calls    atomic.Int64 // of the handler
	capacity float64      // the rate of the first run, which is unbatched
}

// measure returns a run at full load and, with -latency, at partial loads.
func (r *workloadRun) measure(deliver func(context.Context, string) error) func(context.Context, *meter) error {
	tolerant := func(ctx context.Context, id string) error {
		if err := deliver(ctx, id); !errors.Is(err, errRejected) {
			return err
		}

		return nil
	}

	return func(ctx context.Context, m *meter) error {
		err := r.saturate(ctx, m, tolerant)
		r.capacity = cmp.Or(r.capacity, m.sample.rate)

		if err != nil || r.latency == 0 || m.warming {
			return err
		}

		for _, load := range loads {
			l, err := latencyAt(load, load*r.capacity, r.latency, func() error { return tolerant(ctx, watermill.NewUUID()) })
			if err != nil {
				return err
			}

			m.sample.latency = append(m.sample.latency, l)
		}

		return nil
	}
}

// saturate keeps -prefetch events in flight, and also measures latency and handler calls per event.
func (r *workloadRun) saturate(ctx context.Context, m *meter, deliver func(context.Context, string) error) error {
	var (
		mu   sync.Mutex
		took []float64
	)

	r.calls.Store(0)

	err := each(r.prefetch, r.duration, func(ctx context.Context, id string) error {
		start := time.Now()
		err := deliver(ctx, id)

		mu.Lock()
		defer mu.Unlock()

		took = append(took, 1000*time.Since(start).Seconds())

		return err
	})(ctx, m)
	if err != nil || len(took) == 0 {
		return err
	}

	slices.Sort(took)
	m.sample.latency = []latency{{1, m.sample.rate, took[len(took)/2], took[len(took)*99/100]}}
	m.sample.calls = float64(r.calls.Load()) / float64(len(took))

	return nil
}
