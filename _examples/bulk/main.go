// Command bulk moves many events from Kafka into PostgreSQL, with one INSERT for all messages of a transaction:
//
//	go run . -db DSN [-kafka HOST:PORT] [-events N] [-partitions N]
//
// It publishes N readings of electricity meters, each twice, then starts the service, and prints how fast the readings
// arrive. At the end it compares the table with what was published. The exit code is 0 on success, 1 if readings are
// missing or doubled, or 2 if the program could not run.
//
// Without -kafka it starts a broker of its own, in memory (kfake of franz-go, made for tests). Each run has a new topic
// and its own rows, so it can be stopped and started at any time. The tables are kept, in the schema bulk_example.
//
// Start reading in service.go.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kfake"
)

// Exit codes.
const (
	exitOK     = 0
	exitBroken = 1
	exitFailed = 2
)

// patience is how long the program waits for the next message.
const patience = time.Minute

type config struct {
	dsn, kafka         string
	events, partitions int
}

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	var cfg config

	flags := flag.NewFlagSet("bulk", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&cfg.dsn, "db", "postgres://postgres@localhost:5432/postgres?sslmode=disable", "`DSN` of the PostgreSQL database")
	flags.StringVar(&cfg.kafka, "kafka", "", "`address` of a Kafka broker (default: an in-memory broker)")
	flags.IntVar(&cfg.events, "events", 100_000, "`number` of events")
	flags.IntVar(&cfg.partitions, "partitions", 4, "`number` of partitions")

	if err := flags.Parse(args); errors.Is(err, flag.ErrHelp) {
		return exitOK
	} else if err != nil {
		return exitFailed
	}

	if flags.NArg() > 0 || cfg.events < 1 || cfg.partitions < 1 {
		fmt.Fprintln(stderr, "bulk: takes no arguments, and -events and -partitions must be positive")

		return exitFailed
	}

	ok, err := moveEverything(ctx, cfg, stdout, stderr)
	if err != nil {
		fmt.Fprintln(stderr, "\nbulk:", err)

		return exitFailed
	}

	if !ok {
		fmt.Fprintln(stdout, "BROKEN: readings are missing or doubled.")

		return exitBroken
	}

	fmt.Fprintln(stdout, "Kept: every reading was stored once.")

	return exitOK
}

// moveEverything publishes the events, waits until the service has handled them, and compares.
func moveEverything(ctx context.Context, cfg config, stdout, stderr io.Writer) (ok bool, err error) {
	logger := watermill.NewSlogLogger(slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelError})))

	db, err := sql.Open("postgres", cfg.dsn)
	if err != nil {
		return false, fmt.Errorf("-db: %w", err)
	}
	defer db.Close()

	if _, err := db.ExecContext(ctx, tables); err != nil { // all statements run in one transaction
		return false, fmt.Errorf("-db: %w", err)
	}

	if cfg.kafka == "" {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			return false, err
		}
		defer cluster.Close()

		cfg.kafka = cluster.ListenAddrs()[0]
	}

	id := watermill.NewShortUUID()
	topic := "readings-" + id

	subscriber, err := subscribe(cfg, topic, logger)
	if err != nil {
		return false, fmt.Errorf("-kafka: %w", err)
	}
	defer func() { err = errors.Join(err, subscriber.Close()) }()

	wattHours, err := publishTwice(ctx, cfg, topic, id, stdout)
	if err != nil {
		return false, err
	}

	var count counters

	err = withService(ctx, db, subscriber, topic, &count, logger, func() error { return follow(ctx, cfg, &count, stdout) })
	if err != nil {
		return false, err
	}

	var rows, distinct, sum int

	err = db.QueryRowContext(ctx, `SELECT count(*), count(DISTINCT number), coalesce(sum(watt_hours), 0)
		FROM bulk_example.readings WHERE run = $1`, id).Scan(&rows, &distinct, &sum)
	if err != nil {
		return false, err
	}

	line := func(name string, expected, found int) {
		fmt.Fprintf(stdout, "%-12s %12d %12d\n", name, expected, found)
	}

	fmt.Fprintf(stdout, "\n%-12s %12s %12s\n", "", "expected", "found")
	line("deliveries", 2*cfg.events, int(count.deliveries())) // the broker may deliver more
	line("  new", cfg.events, int(count.processed.Load()))
	line("  duplicates", cfg.events, int(count.duplicates.Load()))
	line("rows", cfg.events, rows)
	line("  distinct", cfg.events, distinct)
	line("watt hours", wattHours, sum)
	fmt.Fprintf(stdout, "\n%d rows per INSERT\n", rows/max(1, int(count.inserts.Load())))

	return rows == cfg.events && distinct == cfg.events && sum == wattHours, nil
}

// follow prints the progress until all messages were handled, or none comes any more.
func follow(ctx context.Context, cfg config, count *counters, stdout io.Writer) error {
	begin := time.Now()
	last, since := int64(0), begin

	for ctx.Err() == nil {
		handled, processed := count.deliveries(), count.processed.Load()
		fmt.Fprintf(stdout, "\rhandled %d of %d, %.0f events per second ", handled, 2*cfg.events, float64(processed)/time.Since(begin).Seconds())

		if handled > last {
			last, since = handled, time.Now()
		}

		if handled >= int64(2*cfg.events) && processed >= int64(cfg.events) || time.Since(since) > patience {
			fmt.Fprintln(stdout)

			return nil
		}

		time.Sleep(100 * time.Millisecond)
	}

	return context.Cause(ctx)
}
