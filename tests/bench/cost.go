package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/ThreeDotsLabs/watermill"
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
		err := b.compareCost(ctx, comparison{
			title: way.title,
			reset: func(ctx context.Context) error { return execAll(ctx, db, `TRUNCATE `+schema+`.charges`) },
			variants: []variant{
				{name: "hand-written", run: costOf(way.connect, byHand, b.duration)},
				{name: "ib.DB()", run: costOf(way.connect, byInbox, b.duration)},
			},
		})
		if err != nil {
			return err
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

func (b bench) compareCost(ctx context.Context, c comparison) error {
	samples, err := c.measure(ctx, b.meter, b.rounds)
	if err != nil {
		return fmt.Errorf("%s: %w", c.title, err)
	}

	micros := func(s sample) float64 { return s.micros }

	fmt.Printf("\npgx, one INSERT, %s\n  %-14s %9s %13s   %-22s %12s\n", c.title,
		"", "events/s", "CPU µs/event", "of the first [min max]", "allocs/event")

	for v, variant := range c.variants {
		fmt.Printf("  %-14s %9.0f %13.1f   %-22s %12.1f\n", variant.name,
			spread(samples[v], func(s sample) float64 { return s.rate }).Median,
			spread(samples[v], micros).Median, ratio(samples, v, 0, micros),
			spread(samples[v], func(s sample) float64 { return s.allocs }).Median)
	}

	fmt.Printf("  the goal is %.2f or less\n", costGoal)

	return b.profileAll(ctx, c)
}

// costOf returns a run that delivers new events to handler, one at a time, for this long.
func costOf(connect connect, handler message.HandlerFunc, duration time.Duration) func(context.Context, *meter) error {
	return func(ctx context.Context, m *meter) (err error) {
		deliver, disconnect, err := connect(ctx, handler)
		if err != nil {
			return err
		}
		defer func() { err = firstOf(err, disconnect()) }()

		if m.profiling != nil {
			if err := m.profiling.start(ctx); err != nil {
				return err
			}
			defer func() { err = firstOf(err, m.profiling.stop(ctx)) }()
		}

		var (
			before, after runtime.MemStats
			events        float64
		)

		runtime.GC() // so that this run does not pay for the garbage of the previous run
		runtime.ReadMemStats(&before)

		began, used := time.Now(), processorTime()

		for ; time.Since(began) < duration; events++ {
			id, err := uuid.NewV7()
			if err != nil {
				return err
			}

			if err := firstOf(deliver(id.String()), ctx.Err()); err != nil {
				return err
			}
		}

		elapsed, used := time.Since(began), processorTime()-used

		runtime.ReadMemStats(&after)

		m.sample = sample{
			rate:   events / elapsed.Seconds(),
			micros: float64(used.Microseconds()) / events,
			allocs: float64(after.Mallocs-before.Mallocs) / events,
		}

		return nil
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
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return nil, nil, err
	}

	messages, stopped := make(channelSubscriber), make(chan error, 1)

	var failure error // written before the nack

	router.AddConsumerHandler(consumer, topic, messages, func(msg *message.Message) error {
		_, failure = handler(msg)

		return failure
	})

	go func() { stopped <- router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-router.Running():
	case err := <-stopped:
		return nil, nil, fmt.Errorf("starting the router: %w", err)
	}

	deliver := func(id string) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		msg := message.NewMessageWithContext(ctx, id, nil)
		messages <- msg

		select {
		case <-msg.Acked():
			return nil
		case <-msg.Nacked():
			return errors.Join(errors.New("the message was nacked"), failure)
		}
	}

	return deliver, func() error {
		close(messages) // the router stops with its last handler

		return <-stopped
	}, nil
}

// channelSubscriber delivers the messages that are sent to it.
type channelSubscriber chan *message.Message

func (s channelSubscriber) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return s, nil
}

func (channelSubscriber) Close() error { return nil }
