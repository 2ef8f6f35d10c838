package main

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
)

const vacuumTable = "bench_vacuum.inbox"

const vacuumLegend = `
Beside a backlog of so many stored messages that nobody handles, 2,000 others arrive in a second, are handled, and leave. Autovacuum
looks every second. Dead rows and growth are the most that were seen of the table of stored messages, without its indexes.
`

// vacuumSettings are storage parameters for the table of stored messages.
var vacuumSettings = []struct{ name, parameters string }{
	{"PostgreSQL's defaults", ""},
	{"a hundredth of the rows", "autovacuum_vacuum_scale_factor = 0.01"},
	{"10,000 rows", "autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000"},
}

// vacuum measures how settings of autovacuum affect a queue while there is a backlog.
func vacuum(ctx context.Context, b bench) error {
	db, err := b.open(b.drivers[0])
	if err != nil {
		return err
	}
	defer db.Close()

	if err := execAll(ctx, db, `ALTER SYSTEM SET autovacuum_naptime = '1s'`, `SELECT pg_reload_conf()`); err != nil {
		return err
	}

	fmt.Printf("\nautovacuum, beside a backlog of %d\n  %-26s %12s %12s %12s\n", b.rows[0], "after", "handled/s", "dead rows", "growth")

	for _, set := range vacuumSettings {
		v := vacuumRun{db: db, backlog: b.rows[0], duration: b.duration}

		if err := v.run(ctx, set.parameters); err != nil {
			return fmt.Errorf("autovacuum after %s: %w", set.name, err)
		}

		fmt.Printf("  %-26s %12.0f %12d %9d MB\n", set.name, v.rate, v.dead, v.growth/1e6)
	}

	fmt.Print(vacuumLegend)

	return nil
}

type vacuumRun struct {
	db       *sql.DB
	backlog  int
	duration time.Duration

	rate         float64
	dead, growth int64
}

func (v *vacuumRun) run(ctx context.Context, parameters string) error {
	if err := execAll(ctx, v.db, `DROP SCHEMA IF EXISTS bench_vacuum CASCADE`); err != nil {
		return err
	}

	ib, err := inbox.New(v.db, inbox.Postgres, inbox.WithTable(vacuumTable))
	if err != nil {
		return err
	}

	if err := firstOf(ib.Migrate(ctx), v.fill(ctx, ib)); err != nil {
		return err
	}

	if parameters != "" {
		if err := execAll(ctx, v.db, `ALTER TABLE `+vacuumTable+`_payloads SET (`+parameters+`)`); err != nil {
			return err
		}
	}

	sub, err := ib.Subscriber(consumer, &source{closing: make(chan struct{})}, inbox.WithConcurrency(inboxConcurrency))
	if err != nil {
		return err
	}

	var handled atomic.Int64

	stop, err := read(ctx, sub, func() { handled.Add(1) })
	if err != nil {
		return err
	}

	return firstOf(v.watch(ctx, &handled), stop())
}

// fill stores a backlog for another consumer.
func (v *vacuumRun) fill(ctx context.Context, ib *inbox.Inbox) error {
	b := newBroker(1, int64(v.backlog))

	sub, err := ib.Subscriber("backlog", b, inbox.WithIngest(prefillFlight))
	if err != nil {
		return err
	}

	if _, err := sub.Subscribe(ctx, "backlog"); err != nil { // on the same topic, it would look like a renamed consumer
		return firstOf(err, sub.Close())
	}

	return firstOf(b.await(ctx, b.drained), sub.Close(), execAll(ctx, v.db, `VACUUM ANALYZE `+vacuumTable+`_payloads`))
}

// watch records the size of the table until the time is over.
func (v *vacuumRun) watch(ctx context.Context, handled *atomic.Int64) error {
	var before int64

	for end := time.Now().Add(v.duration); ; {
		var dead, bytes int64

		err := v.db.QueryRowContext(ctx, `SELECT pg_stat_get_dead_tuples(oid), pg_relation_size(oid) FROM pg_class WHERE oid = $1::regclass`,
			vacuumTable+"_payloads").Scan(&dead, &bytes)
		if err != nil {
			return err
		}

		if before == 0 {
			before = bytes
		}

		v.dead, v.growth = max(v.dead, dead), max(v.growth, bytes-before)

		if time.Now().After(end) {
			v.rate = float64(handled.Load()) / v.duration.Seconds()

			return nil
		}

		select {
		case <-time.After(min(100*time.Millisecond, v.duration)):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// read acks the subscriber's messages directly.
func read(ctx context.Context, sub message.Subscriber, handle func()) (func() error, error) {
	messages, err := sub.Subscribe(ctx, topic)
	if err != nil {
		return nil, err
	}

	go func() {
		for msg := range messages {
			handle()
			msg.Ack()
		}
	}()

	return sub.Close, nil
}

// source is an in-memory [message.Subscriber] that sends messages at a fixed rate, without waiting for acks.
type source struct {
	once    sync.Once
	closing chan struct{}
	sending sync.WaitGroup
}

func (s *source) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	out := make(chan *message.Message)

	s.sending.Go(func() {
		defer close(out)

		const perSecond, perTick = 2000, 20

		ticker := time.NewTicker(time.Second * perTick / perSecond)
		defer ticker.Stop()

		for n := 0; ; n++ {
			if n%perTick == 0 {
				<-ticker.C
			}

			msg := message.NewMessage(uuid.Must(uuid.NewV7()).String(), []byte(payload))

			select {
			case out <- msg:
			case <-s.closing:
				return
			}
		}
	})

	return out, nil
}

func (s *source) Close() error {
	s.once.Do(func() { close(s.closing) })
	s.sending.Wait()

	return nil
}
