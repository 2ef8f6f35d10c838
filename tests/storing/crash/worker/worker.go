// Package worker is the service that the tests of this folder start, suspend and kill. It runs Watermill's router, with
// several handlers that are separate consumers. It ends when its standard input is closed.
// It prints a line for everything that happens, so that the test knows what happened before a kill.
package worker

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Spec configures a worker. A zero value leaves the default.
type Spec struct {
	process.Database

	Broker      string // RabbitMQ; without it, the worker only dispatches what is stored
	Topic       string
	Handlers    []string // each is a consumer
	Concurrency int      // messages dispatched at a time
	Ingest      int      // subscriptions to the broker for each handler
	Lease       time.Duration
	Attempts    int           // until a message is a dead letter
	Trouble     int           // of 1,000 handler calls, how many fail at each point where they can
	Seed        uint64        // of what happens at random
	Skew        time.Duration // how far the clock of the database is ahead
}

// Run runs a worker.
func Run(spec Spec) error {
	log := watermill.NewSlogLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))

	pool, err := Open(spec.Engine.Driver, spec.DSN, spec.Skew)
	if err != nil {
		return err
	}

	db := &testdb.DB{DB: pool, Engine: spec.Engine, Schema: spec.Schema}
	defer db.Close()

	db.SetMaxOpenConns(40)
	db.SetMaxIdleConns(40)

	ib, err := db.NewInbox(append(running.Batching(), inbox.WithLogger(log),
		inbox.WithHooks(inbox.Hooks{
			Duplicate: func(_ context.Context, ev inbox.Event) { tell(ev.Consumer, "duplicate") },
			Dead:      func(_ context.Context, ev inbox.Event, _ error) { tell(ev.Consumer, "dead") },
		}))...)
	if err != nil {
		return err
	}

	router, err := message.NewRouter(message.RouterConfig{}, log)
	if err != nil {
		return err
	}

	h := newHandlers(db, spec)

	for _, name := range spec.Handlers {
		sub, err := subscribe(ib, name, spec, log)
		if err != nil {
			return err
		}

		handler := router.AddConsumerHandler(name, spec.Topic, sub, h.named(name))
		if name == sameTx {
			handler.AddMiddleware(ib.Middleware)
		}
	}

	stopped := make(chan error, 1)

	go func() { stopped <- router.Run(context.Background()) }()

	select {
	case <-router.Running():
		process.Ready()
	case err := <-stopped:
		return err
	}

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "memory" {
			tellMemory()
		} else {
			h.release()
		}
	}

	return errors.Join(router.Close(), <-stopped)
}

func subscribe(ib *inbox.Inbox, consumer string, spec Spec, log watermill.LoggerAdapter) (message.Subscriber, error) {
	opts := []inbox.SubscriberOption{inbox.WithBackoff(50*time.Millisecond, time.Second), inbox.WithIngest(cmp.Or(spec.Ingest, 1))}
	opts = append(opts, inbox.WithConcurrency(cmp.Or(spec.Concurrency, 16)))

	if spec.Lease > 0 {
		opts = append(opts, inbox.WithLease(spec.Lease))
	}

	if spec.Attempts > 0 {
		opts = append(opts, inbox.WithMaxAttempts(spec.Attempts))
	}

	if consumer == sameTx {
		opts = append(opts, inbox.WithStoreOnFailure())
	}

	if spec.Broker == "" {
		return ib.Subscriber(consumer, gochannel.NewGoChannel(gochannel.Config{}, log), opts...)
	}

	broker, err := rabbitMQ(spec.Broker, consumer, log)
	if err != nil {
		return nil, err
	}

	return ib.Subscriber(consumer, broker, opts...)
}

// tell prints a line without buffering.
func tell(who, what string) { fmt.Fprintln(os.Stdout, who, what) }

// tellMemory prints the most memory that the Go runtime has held so far. That leaves out the race detector's memory.
func tellMemory() {
	var stats runtime.MemStats

	runtime.ReadMemStats(&stats)
	tell("memory", strconv.FormatUint(stats.Sys, 10))
}
