// Package worker is the service that the tests of this folder start, suspend and kill. It runs Watermill's router, with
// several handlers that are separate consumers. It ends when its standard input is closed.
// It prints a line for everything that happens, so that the test knows what happened before a kill.
package worker

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/jmoiron/sqlx"
	_ "github.com/lib/pq"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

type settings struct {
	driver        string
	dsn, schema   string
	broker, topic string
	handlers      string
	concurrency   int
	ingest        int
	lease, skew   time.Duration
	attempts      int
	trouble       int
	seed          uint64
}

// Main runs a worker with the arguments of the process, and exits.
func Main() {
	var set settings

	flags := flag.NewFlagSet("worker", flag.ExitOnError)
	flags.StringVar(&set.driver, "driver", "", "of the database: postgres, pgx or mysql")
	flags.StringVar(&set.dsn, "dsn", "", "of the database with the tables")
	flags.StringVar(&set.schema, "schema", "public", "of the inbox and of the tables that handlers write to")
	flags.StringVar(&set.broker, "broker", "", "RabbitMQ; without it the worker dispatches what is stored")
	flags.StringVar(&set.topic, "topic", "", "of the messages")
	flags.StringVar(&set.handlers, "handlers", "", "names of handlers, separated by commas; each is a consumer")
	flags.IntVar(&set.concurrency, "concurrency", 0, "messages dispatched at a time, instead of the default")
	flags.IntVar(&set.ingest, "ingest", 1, "subscriptions to the broker for each handler")
	flags.DurationVar(&set.lease, "lease", 0, "instead of the default")
	flags.IntVar(&set.attempts, "attempts", 0, "until a message is a dead letter, instead of the default")
	flags.IntVar(&set.trouble, "trouble", 0, "of 1,000 handler calls, how many fail at each point where they can")
	flags.Uint64Var(&set.seed, "seed", 0, "of what happens at random")
	flags.DurationVar(&set.skew, "skew", 0, "how far the clock of the database is ahead")
	_ = flags.Parse(os.Args[1:]) // exits on an error

	log := watermill.NewSlogLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
	if err := run(set, log); err != nil {
		log.Error("Worker failed", err, nil)
		os.Exit(1)
	}

	os.Exit(0)
}

func run(set settings, log watermill.LoggerAdapter) error {
	pool, err := Open(set.driver, set.dsn, set.skew)
	if err != nil {
		return err
	}

	db := sqlx.NewDb(pool, set.driver)
	defer db.Close()

	db.SetMaxOpenConns(40)
	db.SetMaxIdleConns(40)

	dialect := inbox.Postgres
	if set.driver == "mysql" {
		dialect = inbox.MySQL
	}

	ib, err := inbox.New(db.DB, dialect, append(running.Batching(), inbox.WithTable(set.schema+".inbox"), inbox.WithLogger(log),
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

	h := newHandlers(db, set)

	for name := range strings.SplitSeq(set.handlers, ",") {
		sub, err := subscribe(ib, name, set, log)
		if err != nil {
			return err
		}

		handler := router.AddConsumerHandler(name, set.topic, sub, h.named(name))
		if name == sameTx {
			handler.AddMiddleware(ib.Middleware)
		}
	}

	stopped := make(chan error, 1)

	go func() { stopped <- router.Run(context.Background()) }()

	select {
	case <-router.Running():
		tell("worker", "runs")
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

func subscribe(ib *inbox.Inbox, consumer string, set settings, log watermill.LoggerAdapter) (message.Subscriber, error) {
	opts := []inbox.SubscriberOption{inbox.WithBackoff(50*time.Millisecond, time.Second), inbox.WithIngest(set.ingest)}
	opts = append(opts, inbox.WithConcurrency(cmp.Or(set.concurrency, 16)))

	if set.lease > 0 {
		opts = append(opts, inbox.WithLease(set.lease))
	}

	if set.attempts > 0 {
		opts = append(opts, inbox.WithMaxAttempts(set.attempts))
	}

	if consumer == sameTx {
		opts = append(opts, inbox.WithStoreOnFailure())
	}

	if set.broker == "" {
		return ib.Subscriber(consumer, gochannel.NewGoChannel(gochannel.Config{}, log), opts...)
	}

	broker, err := rabbitMQ(set.broker, consumer, log)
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
