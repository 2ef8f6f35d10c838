package main

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/lib/pq"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

const manyLegend = `
plain           the handler, one INSERT in a transaction of its own, behind Watermill's subscriber, no inbox
batched         the handler under Inbox.Middleware, prefetched and with WithBatching(256): an INSERT for each event
Batch           the same with inbox.Batch: one INSERT for all events of a transaction
Batch, COPY     the same with pgx and one COPY (-drivers pgx)
database alone  no broker and no library: the same claims and the same effects, 256 rows at a time on 4 connections
`

// many compares handlers for single messages with one for many.
func many(ctx context.Context, b bench) error {
	contestants := []contestant{
		{name: "plain", mode: withoutInbox},
		{name: "batched", mode: sameTransaction, prefetched: true, fast: true, opts: batching()},
		{name: "Batch", mode: together, charge: chargeTogether, prefetched: true, fast: true, opts: batching()},
		{name: "database alone", mode: databaseAlone, fast: true},
	}
	if b.drivers[0] == "pgx" {
		contestants = append(contestants,
			contestant{name: "Batch, COPY", mode: together, charge: chargeByCopy, prefetched: true, fast: true, opts: batching()})
	}

	return b.onBrokers(ctx, map[string][]int{"kafka": {1, 8}, "rabbitmq": {1}, "nats": {1}}, manyLegend, func(*brokerRoute) []contestant {
		return contestants
	})
}

// chargeAll writes the effects of many events.
func chargeAll(ctx context.Context, tx *sql.Tx, ids []string) error {
	_, err := tx.ExecContext(ctx, `INSERT INTO bench.charges (order_id, amount) SELECT id, 4711 FROM unnest($1::text[]) AS id`, pq.Array(ids))

	return err
}

func chargeTogether(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
	ids := make([]string, len(msgs))
	for i, msg := range msgs {
		ids[i] = msg.UUID
	}

	return chargeAll(ctx, tx, ids)
}

func chargeByCopy(ctx context.Context, _ *sql.Tx, msgs []*message.Message) error {
	tx, _ := pgxinbox.TxFromContext(ctx)
	_, err := tx.CopyFrom(ctx, pgx.Identifier{"bench", "charges"}, []string{"order_id", "amount"},
		pgx.CopyFromSlice(len(msgs), func(i int) ([]any, error) { return []any{msgs[i].UUID, 4711}, nil }))

	return err
}

// inBulk does what a perfect consumer would ask of the database.
func (r *brokerRun) inBulk(ctx context.Context, m *meter) error {
	const connections, rows = 4, 256

	if err := m.start(ctx); err != nil {
		return err
	}

	var (
		begun atomic.Int64
		group errgroup.Group
	)

	for range connections {
		group.Go(func() error {
			for begun.Add(rows) <= int64(r.backlog) {
				if err := r.claimAndCharge(ctx, rows); err != nil {
					return err
				}
			}

			return nil
		})
	}

	if err := group.Wait(); err != nil {
		return err
	}

	return m.stop(ctx, int64(r.backlog/rows*rows))
}

func (r *brokerRun) claimAndCharge(ctx context.Context, rows int) (err error) {
	ids, keys := make([]string, rows), make([]string, rows)
	for i := range ids {
		ids[i] = watermill.NewUUID()
		keys[i] = inbox.KeyOf(inbox.Event{Consumer: consumer, ID: ids[i]}).String()
	}

	tx, err := r.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, tx.Rollback())
		}
	}()

	_, err = tx.ExecContext(ctx, `INSERT INTO bench.inbox (key, consumer, source, event_id, event_type, processed_at)
		SELECT key, 'billing', '', id, '', now() FROM unnest($1::uuid[], $2::text[]) AS e (key, id) ON CONFLICT (key) DO NOTHING`,
		pq.Array(keys), pq.Array(ids))
	if err == nil {
		err = chargeAll(ctx, tx, ids)
	}

	if err == nil {
		err = tx.Commit()
	}

	return err
}
