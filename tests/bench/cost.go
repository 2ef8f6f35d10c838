package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
)

// costGoal is the highest acceptable ratio of the inbox's processor time to that of the hand-written inbox.
const costGoal = 1.25

// cost compares the processor time and the allocations of this process per event, for one INSERT on pgx: through
// Inbox.DB under Inbox.Middleware, and in the shortest hand-written inbox. One event is in flight.
func cost(ctx context.Context, b bench) (err error) {
	db, err := b.open("pgx")
	if err != nil {
		return err
	}
	defer db.Close()

	schema := fmt.Sprintf("bench_cost_%d", os.Getpid()) // the server of -postgres may have other users

	err = execAll(ctx, db, `CREATE SCHEMA `+schema,
		`CREATE TABLE `+schema+`.charges (order_id text NOT NULL, amount integer NOT NULL)`,
		`CREATE TABLE `+schema+`.seen (consumer text, event_id text, PRIMARY KEY (consumer, event_id))`)
	if err != nil {
		return err
	}
	defer func() { err = firstOf(err, execAll(context.WithoutCancel(ctx), db, `DROP SCHEMA `+schema+` CASCADE`)) }()

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithTable(schema+".inbox"),
		inbox.WithConsumer(func(*message.Message) string { return consumer }),
		inbox.WithSource(func(*message.Message) string { return topic }))
	if err != nil {
		return err
	}
	defer ib.DB().Close()

	if err := ib.Migrate(ctx); err != nil {
		return err
	}

	insert := `INSERT INTO ` + schema + `.charges (order_id, amount) VALUES ($1, $2)`
	byHand := handWrittenInbox(db, schema, insert)
	byInbox := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		_, err := ib.DB().ExecContext(msg.Context(), insert, msg.UUID, 4711)

		return nil, err
	})

	for _, way := range []struct {
		title   string
		connect connect
	}{{"behind a router", throughRouter}, {"called directly", directly}} {
		if err := b.compareCost(ctx, way.title, way.connect, byHand, byInbox); err != nil {
			return fmt.Errorf("%s: %w", way.title, err)
		}
	}

	return nil
}

// handWrittenInbox returns the shortest handler that runs insert once per message UUID.
func handWrittenInbox(db *sql.DB, schema, insert string) message.HandlerFunc {
	claim := `INSERT INTO ` + schema + `.seen (consumer, event_id) VALUES ($1, $2) ON CONFLICT DO NOTHING`

	return func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()

		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return nil, err
		}
		defer tx.Rollback() //nolint:errcheck // does nothing after the commit

		claimed, err := tx.ExecContext(ctx, claim, consumer, msg.UUID)
		if err != nil {
			return nil, err
		}

		if n, err := claimed.RowsAffected(); err != nil || n == 0 {
			return nil, err
		}

		if _, err := tx.ExecContext(ctx, insert, msg.UUID, 4711); err != nil {
			return nil, err
		}

		return nil, tx.Commit()
	}
}

// costNames are the names of the compared handlers.
var costNames = [2]string{"hand-written", "ib.DB()"}

func (b bench) compareCost(ctx context.Context, title string, connect connect, byHand, byInbox message.HandlerFunc) (err error) {
	var delivers [2]func(id string) error

	profiled := comparison{title: title, reset: func(context.Context) error { return nil }}

	for v, handler := range []message.HandlerFunc{byHand, byInbox} {
		var disconnect func() error
		if delivers[v], disconnect, err = connect(ctx, handler); err != nil {
			return err
		}
		defer func() { err = firstOf(err, disconnect()) }()

		profiled.variants = append(profiled.variants, variant{name: costNames[v], run: profileOf(delivers[v], b.duration)})
	}

	samples := make([][]sample, len(delivers))

	for round := -1; round < b.rounds; round++ { // the first round warms up
		totals, err := takeTurns(ctx, delivers, b.duration)
		if err != nil {
			return err
		}

		for v := 0; v < len(totals) && round >= 0; v++ {
			samples[v] = append(samples[v], totals[v].sample())
		}
	}

	micros := func(s sample) float64 { return s.micros }

	fmt.Printf("\npgx, one INSERT, %s\n  %-14s %9s %13s   %-22s %12s\n", title,
		"", "events/s", "CPU µs/event", "of the first [min max]", "allocs/event")

	for v, name := range costNames {
		fmt.Printf("  %-14s %9.0f %13.1f   %-22s %12.1f\n", name,
			spread(samples[v], func(s sample) float64 { return s.rate }).Median,
			spread(samples[v], micros).Median, ratio(samples, v, 0, micros),
			spread(samples[v], func(s sample) float64 { return s.allocs }).Median)
	}

	fmt.Printf("  the goal is %.2f or less\n", costGoal)

	return b.profileAll(ctx, profiled)
}

// eventsPerTurn keeps the turns to a few milliseconds. The speed of a shared machine changes within a second, and both handlers
// must meet the same changes.
const eventsPerTurn = 25

// takeTurns delivers events to both handlers in turn, until the first handler has had the given time.
func takeTurns(ctx context.Context, delivers [2]func(id string) error, duration time.Duration) (totals [2]costs, err error) {
	for err == nil && totals[0].elapsed < duration {
		err = firstOf(totals[0].addTurn(ctx, delivers[0]), totals[1].addTurn(ctx, delivers[1]))
	}

	return totals, err
}

// costs is the sum of a handler's turns.
type costs struct {
	events, allocs float64
	elapsed, used  time.Duration
}

// addTurn delivers new events, one at a time.
func (c *costs) addTurn(ctx context.Context, deliver func(id string) error) error {
	var before, after runtime.MemStats

	runtime.ReadMemStats(&before)

	began, used := time.Now(), processorTime()

	for range eventsPerTurn {
		id, err := uuid.NewV7()
		if err == nil {
			err = firstOf(deliver(id.String()), ctx.Err())
		}

		if err != nil {
			return err
		}
	}

	c.elapsed += time.Since(began)
	c.used += processorTime() - used

	runtime.ReadMemStats(&after)

	c.events += eventsPerTurn
	c.allocs += float64(after.Mallocs - before.Mallocs)

	return nil
}

func (c *costs) sample() sample {
	return sample{rate: c.events / c.elapsed.Seconds(), micros: float64(c.used.Microseconds()) / c.events, allocs: c.allocs / c.events}
}

// profileOf returns a run that profiles one handler for the given time.
func profileOf(deliver func(id string) error, duration time.Duration) func(context.Context, *meter) error {
	return func(ctx context.Context, m *meter) (err error) {
		if err := m.profiling.start(ctx); err != nil {
			return err
		}

		for total := new(costs); err == nil && total.elapsed < duration; {
			err = total.addTurn(ctx, deliver)
		}

		return firstOf(err, m.profiling.stop(ctx))
	}
}

// connect returns a function that delivers a message with this UUID to handler, and waits until it is handled.
type connect func(ctx context.Context, handler message.HandlerFunc) (
	deliver func(id string) error, disconnect func() error, err error)

// directly calls the handler on the caller's goroutine, with a context that cannot be cancelled.
func directly(_ context.Context, handler message.HandlerFunc) (func(string) error, func() error, error) {
	return func(id string) error {
		_, err := handler(message.NewMessage(id, nil))

		return err
	}, func() error { return nil }, nil
}

// throughRouter delivers as a service does: each message has a new goroutine, and a context that drivers must watch.
func throughRouter(ctx context.Context, handler message.HandlerFunc) (func(string) error, func() error, error) {
	var failure error // written before the nack

	messages, stop, err := startRouter(ctx, func(router *message.Router, sub message.Subscriber) {
		router.AddConsumerHandler(consumer, topic, sub, func(msg *message.Message) error {
			_, failure = handler(msg)

			return failure
		})
	})

	return func(id string) error {
		if err := messages.deliver(ctx, id); err != nil {
			return errors.Join(err, failure)
		}

		return nil
	}, stop, err
}
