package main

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox"
)

const pipelineLegend = `
River             a unique Insert for each event; the worker writes the effect and completes the job in one transaction
River InsertMany  the same, but all events in flight are inserted together
inbox             Inbox.Subscriber and a handler in InTx
inbox, batched    the same with WithBatching(256)

The time runs from the first arrival to the last committed effect, one INSERT. Each pool has 16 connections.
`

// pipeline compares store-then-process with River, from arrival to committed effect.
func pipeline(ctx context.Context, b bench) error {
	for _, rtt := range b.rtts {
		if err := b.comparePipelines(ctx, rtt); err != nil {
			return err
		}
	}

	fmt.Print(pipelineLegend)

	return nil
}

func (b bench) comparePipelines(ctx context.Context, rtt time.Duration) error {
	db, err := b.openRemote("pgx", rtt)
	if err != nil {
		return err
	}
	defer db.Close()

	if _, err := newHandlers(ctx, db); err != nil { // creates the tables
		return err
	}

	config, err := pgxpool.ParseConfig(b.addr)
	if err != nil {
		return err
	}

	config.MaxConns, config.ConnConfig.DialFunc = poolSize, roundTrip(rtt).DialContext

	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()

	if err := migrateRiver(ctx, pool); err != nil {
		return err
	}

	events := max(1, int(4000*b.duration.Seconds()))
	c := comparison{
		title: fmt.Sprintf("%d ms", rtt.Milliseconds()),
		reset: func(ctx context.Context) error {
			return execAll(ctx, db, `TRUNCATE bench.charges, bench.inbox, bench.inbox_payloads, bench.inbox_outputs, `+riverSchema+`.river_job`)
		},
		variants: []variant{
			{name: "River", run: b.riverPipeline(pool, events, 1)},
			{name: "River InsertMany", run: b.riverPipeline(pool, events, b.prefetch)},
			{name: "inbox", run: b.inboxPipeline(db, events)},
			{name: "inbox, batched", run: b.inboxPipeline(db, 3*events, batching()...), aim: 2},
		},
	}

	samples, err := b.compare(ctx, c)
	if err == nil {
		fmt.Print(c.aims(samples))
	}

	return err
}

// countdown ends a measurement at the last committed effect, or at the first error.
type countdown struct {
	events    int64
	committed atomic.Int64
	ended     chan error
}

func newCountdown(events int) *countdown {
	return &countdown{events: int64(events), ended: make(chan error, 1)}
}

func (c *countdown) count(err error) error {
	if err != nil || c.committed.Add(1) == c.events {
		select {
		case c.ended <- err:
		default: // an earlier error is waiting
		}
	}

	return err
}

func (c *countdown) await(ctx context.Context, m *meter) error {
	select {
	case err := <-c.ended:
		return firstOf(err, m.stop(ctx, c.events))
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b bench) inboxPipeline(db *sql.DB, events int, opts ...inbox.Option) func(context.Context, *meter) error {
	return func(ctx context.Context, m *meter) error {
		ib, err := newInbox(db, opts...)
		if err != nil {
			return err
		}

		sub, err := ib.Subscriber(consumer, newBroker(b.prefetch, int64(events)), inbox.WithConcurrency(b.prefetch))
		if err != nil {
			return err
		}

		router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
		if err != nil {
			return err
		}

		effects := newCountdown(events)

		router.AddConsumerHandler(consumer, topic, sub, func(msg *message.Message) error {
			return effects.count(inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return charge(msg.Context(), tx, msg.UUID) }))
		})

		if err := m.start(ctx); err != nil {
			return err
		}

		var running errgroup.Group

		running.Go(func() error { return effects.count(router.Run(ctx)) })

		return firstOf(effects.await(ctx, m), router.Close(), running.Wait())
	}
}

func (b bench) riverPipeline(pool *pgxpool.Pool, events, perInsert int) func(context.Context, *meter) error {
	return func(ctx context.Context, m *meter) error {
		effects, workers := newCountdown(events), river.NewWorkers()

		river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, j *river.Job[job]) error {
			return effects.count(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, `INSERT INTO bench.charges (order_id, amount) VALUES ($1, $2)`, j.Args.ID, 4711)
				if err == nil {
					_, err = river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, j)
				}

				return err
			}))
		}))

		client, err := river.NewClient(riverpgxv5.New(pool), &river.Config{
			Schema: riverSchema, Logger: slog.New(slog.DiscardHandler), Workers: workers,
			Queues:        map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: b.prefetch}},
			FetchCooldown: 10 * time.Millisecond, FetchPollInterval: 10 * time.Millisecond, JobTimeout: -1,
		})
		if err != nil {
			return err
		}

		if err := firstOf(client.Start(ctx), m.start(ctx)); err != nil {
			return err
		}

		var inserts errgroup.Group

		inserts.SetLimit(b.prefetch / perInsert)

		for left := events; left > 0; left -= perInsert {
			inserts.Go(func() error {
				ids := newIDs(min(left, perInsert))

				return insertJobs(ctx, client, ids)
			})
		}

		if err = inserts.Wait(); err == nil {
			err = effects.await(ctx, m)
		}

		return firstOf(err, client.Stop(context.WithoutCancel(ctx)))
	}
}
