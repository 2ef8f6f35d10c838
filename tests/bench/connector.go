package main

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"gorm.io/gorm"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// pipelined is the name of pgx behind pgxinbox.Pipelined, among the drivers.
const pipelined = "pipelined"

var connectorAims = map[string]float64{adopters[0].name: 0.95, adopters[1].name: 0.9}

// connector compares the inbox on pgxinbox.Pipelined with no inbox and with a hand-written inbox, both on plain pgx.
func connector(ctx context.Context, b bench) error {
	b.drivers = words{"pgx"}

	return b.onBacklog(ctx, func(l *backlog, driver string, rtt time.Duration) error {
		pool, err := b.openRemote(pipelined, rtt)
		if err != nil {
			return err
		}
		defer pool.Close()

		if err := execAll(ctx, l.db, `CREATE TABLE bench.handled (consumer text, event_id text, PRIMARY KEY (consumer, event_id))`); err != nil {
			return err
		}

		reset := func(ctx context.Context) error {
			return firstOf(l.reset(ctx), execAll(ctx, l.db, `TRUNCATE bench.handled`))
		}

		for _, a := range adopters {
			c := comparison{title: fmt.Sprintf("%s, %s, %d ms", driver, a.name, rtt.Milliseconds()), reset: reset}
			if c.variants, err = a.connectorVariants(l, pool); err != nil {
				return err
			}

			if _, err := b.compare(ctx, c); err != nil {
				return err
			}
		}

		return nil
	})
}

func (a adopter) connectorVariants(l *backlog, pool *sql.DB) ([]variant, error) {
	const presetIndex = 3

	before, beforeErr := a.on(l, l.db, l.route.publisher)
	byHand, byHandErr := a.byHand(l)
	after, afterErr := a.behindInbox(l, pool)
	once := l.checkOnce(a.table, a.rows)

	return []variant{
		{name: results.Before, run: l.handle(l.route.plain, before, nil), warmsItself: true},
		{name: results.ByHand, run: l.handle(l.route.plain, byHand, nil), warmsItself: true},
		{name: results.Pipelined, run: l.handle(l.route.plain, after, once), aim: connectorAims[a.name], warmsItself: true},
		{name: results.Preset, run: l.handle(l.preset(16), before, nil), warmsItself: true},
		{name: results.PresetByHand, run: l.handle(l.preset(16), byHand, nil), baseline: presetIndex, warmsItself: true},
		{name: results.PresetPipelined, run: l.handle(l.preset(16), after, once), baseline: presetIndex, warmsItself: true},
	}, firstOf(beforeErr, byHandErr, afterErr)
}

// byHand rewrites the handler for one transaction that begins with a claim. It has no savepoints, and saves no outputs.
func (a adopter) byHand(l *backlog) (message.HandlerFunc, error) {
	orm, err := openGORM(l.db, l.db)
	tables := costTables{db: l.db, claimSQL: `INSERT INTO bench.handled VALUES ($1, $2) ON CONFLICT DO NOTHING`}

	return tables.byHand(func(ctx context.Context, tx gorm.ConnPool, id string) error {
		session := orm.Session(&gorm.Session{Context: ctx, SkipDefaultTransaction: true})
		session.Statement.ConnPool = tx

		return a.handle(ctx, application{orm: session, tx: tx.(*sql.Tx), publisher: l.route.publisher, pool: l.db}, id)
	}), err
}
