// Command outbox-inbox shows an outbox before the broker and an inbox behind it, and what happens when their processes
// are killed at the worst moments:
//
//	go run . [-db DSN] [-broker rabbitmq|kafka] [-broker-addr ADDR] [-orders N] [-keep]
//
// It starts three services, each as a process of its own:
//
//	producer  places orders: it writes a row to its table and an event to its outbox, in one transaction
//	relay     publishes the events in the outbox with Watermill's forwarder, and marks them as published
//	consumer  charges for each order and writes an invoice to an outbox of its own, behind an inbox
//
// Two relays are killed after publishing events and before marking them, so the next relay publishes these events
// again. A consumer is killed between commit and ack, so the broker delivers that event again. At the end, the program
// prints a table, read from the database, that shows how often each order was charged.
//
// The exit code is 0 on success, 1 if an order was not charged and invoiced exactly once, or 2 if the program could not
// run.
//
// Each run creates a schema, outbox_inbox_ID, which is dropped at the end unless -keep is set, and a topic, orders-ID.
//
// Start reading in producer.go, relay.go and consumer.go. The rest starts and kills these services (demonstration.go,
// process.go) and prints the table (report.go).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
)

// Exit codes.
const (
	exitOK     = 0
	exitBroken = 1
	exitFailed = 2
)

type config struct {
	dsn, broker, addr string
	orders            int
	keep              bool
	patience          time.Duration

	// The demonstration passes these to a service, in environment variables.
	role  string
	runID string
	hold  int // at which message the service stops and waits to be killed; 0 is never
}

// Environment variables of a service.
const (
	roleVariable = "OUTBOX_INBOX_ROLE"
	runVariable  = "OUTBOX_INBOX_RUN"
	holdVariable = "OUTBOX_INBOX_HOLD"
)

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	cfg, err := parse(args, stderr)
	if errors.Is(err, flag.ErrHelp) {
		return exitOK
	}

	if err != nil {
		fmt.Fprintln(stderr, "outbox-inbox:", err)

		return exitFailed
	}

	logger := watermill.NewSlogLogger(slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))

	if service, ok := services[cfg.role]; ok {
		if err := serve(ctx, cfg, service, stdout, logger); err != nil {
			fmt.Fprintf(stderr, "%s: %v\n", cfg.role, err)

			return exitFailed
		}

		return exitOK
	}

	result, err := demonstrate(ctx, cfg, stdout, stderr, logger)
	if err != nil {
		fmt.Fprintln(stderr, "outbox-inbox:", err)

		return exitFailed
	}

	fmt.Fprintln(stdout)
	result.print(stdout)

	if !result.ok() {
		return exitBroken
	}

	return exitOK
}

func parse(args []string, stderr io.Writer) (config, error) {
	cfg := config{patience: time.Minute, role: os.Getenv(roleVariable), runID: os.Getenv(runVariable)}
	cfg.hold, _ = strconv.Atoi(os.Getenv(holdVariable)) // 0 if it is not set

	if cfg.runID == "" {
		cfg.runID = strings.ToLower(watermill.NewShortUUID())
	}

	flags := flag.NewFlagSet("outbox-inbox", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&cfg.dsn, "db", "postgres://postgres@localhost:5432/postgres?sslmode=disable", "PostgreSQL `DSN`")
	flags.StringVar(&cfg.broker, "broker", "rabbitmq", "`name` of the broker: rabbitmq or kafka")
	flags.StringVar(&cfg.addr, "broker-addr", "", "`address` of the broker (default: on this machine)")
	flags.IntVar(&cfg.orders, "orders", 60, "`number` of orders, at least 20")
	flags.BoolVar(&cfg.keep, "keep", false, "keep the schema")

	if err := flags.Parse(args); err != nil {
		return cfg, err
	}

	broker, known := brokers[cfg.broker]

	switch {
	case flags.NArg() > 0:
		return cfg, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case !known:
		return cfg, fmt.Errorf("-broker %q: must be rabbitmq or kafka", cfg.broker)
	case cfg.orders < relayHolds[1]+relayBatch/2:
		return cfg, fmt.Errorf("-orders %d: must be at least %d", cfg.orders, relayHolds[1]+relayBatch/2)
	}

	if cfg.addr == "" {
		cfg.addr = broker.defaultAddr
	}

	return cfg, nil
}

// ordersTopic returns a name that only this run uses, so that no other run takes the messages.
func (c config) ordersTopic() string { return "orders-" + c.runID }

func (c config) schema() string { return "outbox_inbox_" + c.runID }
