package main

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// pgxPool is a *pgxpool.Pool before the adoption, and a *pgxinbox.Pool after it.
type pgxPool interface {
	Begin(ctx context.Context) (pgx.Tx, error)
	Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error)
}

// pgxAdopter is an [adopter] that is written against pgx.
type pgxAdopter struct {
	name   string
	rows   int     // that an event adds to bench.charges
	aim    float64 // at 1 ms
	handle func(ctx context.Context, pool pgxPool, id string) error
}

var pgxAdopters = []pgxAdopter{
	{"a transaction of 4 statements", 3, 0.95, placeOrderOnPgx},
	{"one INSERT without a transaction", 1, 0, chargeOnPgx},
}

// placeOrderOnPgx sends the statements of placeOrder.
func placeOrderOnPgx(ctx context.Context, pool pgxPool, id string) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		err := tx.QueryRow(ctx, `SELECT amount FROM bench.balances WHERE id = $1`, order{id: id}.pick(accounts)).Scan(new(int))
		for i := 0; i < 3 && err == nil; i++ {
			err = chargeOnPgx(ctx, tx, id)
		}

		return err
	})
}

func chargeOnPgx(ctx context.Context, pool pgxPool, id string) error {
	_, err := pool.Exec(ctx, `INSERT INTO bench.charges (order_id, amount) VALUES ($1, $2)`, id, 4711)

	return err
}

// onPgxPool compares a service on a pgx pool before and after pgxinbox.New.
func onPgxPool(ctx context.Context, b bench) error {
	b.drivers = words{"pgx"}

	return b.onBacklog(ctx, func(l *backlog, driver string, rtt time.Duration) error {
		pool, err := b.openRemotePool(ctx, rtt)
		if err != nil {
			return err
		}
		defer pool.Close()

		for _, a := range pgxAdopters {
			c := comparison{title: fmt.Sprintf("%s, %s, %d ms", driver, a.name, rtt.Milliseconds()), reset: l.reset}
			if c.variants, err = a.variants(l, pool); err != nil {
				return err
			}

			if rtt == time.Millisecond {
				c.variants[1].aim = a.aim
			}

			if _, err := b.compare(ctx, c); err != nil {
				return err
			}
		}

		return nil
	})
}

func (b bench) openRemotePool(ctx context.Context, rtt time.Duration) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(b.addr)
	if err != nil {
		return nil, err
	}

	config.MaxConns = poolSize
	config.ConnConfig.DialFunc = roundTrip(rtt).DialContext

	return pgxpool.NewWithConfig(ctx, config)
}

func (a pgxAdopter) variants(l *backlog, pool *pgxpool.Pool) ([]variant, error) {
	const presetIndex = 2

	ib, joined, err := pgxinbox.New(pool, benchOptions()...)
	if err != nil {
		return nil, err
	}

	before, after := a.on(pool), ib.Middleware(a.on(joined))
	once := l.checkOnce("bench.charges", a.rows)

	return []variant{
		{name: results.Before, run: l.handle(l.route.plain, before, nil), warmsItself: true},
		{name: results.After, run: l.handle(l.route.plain, after, once), warmsItself: true},
		{name: results.Preset, run: l.handle(l.preset(16), before, nil), warmsItself: true},
		{name: results.PresetAfter, run: l.handle(l.preset(16), after, once), baseline: presetIndex, warmsItself: true},
	}, nil
}

func (a pgxAdopter) on(pool pgxPool) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		return nil, a.handle(msg.Context(), pool, msg.UUID)
	}
}
