// Command brokers runs the same handler with five brokers, behind an inbox in PostgreSQL:
//
//	go run . -broker gochannel|rabbitmq|kafka|nats|sql [-prefetch] [-broker-addr ADDR] [-db DSN] [-run ID] [-events N]
//
// It publishes N events, each twice, handles them, and prints what is in the database: each event has one charge. The
// exit code is 0 on success, 1 if an event has no charge or several, or 2 if the program could not run.
//
// While a service moves from one broker to another, it gets some events from both. To see that, give two runs the same
// ID: both publish the same events, so the second broker only delivers duplicates.
//
//	go run . -run monday -broker rabbitmq
//	go run . -run monday -broker kafka
//
// With -prefetch the program uses the inbox's own subscriber, which keeps many messages in flight. In a service, this
// is a change of one import.
//
// The program keeps its tables in the schema brokers_example. The queues, topics, streams and tables of the brokers are
// named BROKER-orders-ID. Both are kept at the end.
//
// Start reading in handler.go, which has the handler, and service.go, which adds the inbox to the router. Each
// broker_*.go has the configuration that a service needs for one broker.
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
	"regexp"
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
	broker, addr, dsn, run string
	prefetch               bool
	events                 int
	patience               time.Duration
}

// topic returns a name that only runs with this ID use, so that no other run takes the messages. It contains the
// broker's name, because in a real migration, too, the topics of the two brokers often have different names.
func (c config) topic() string { return c.broker + "-orders-" + c.run }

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

	var r *result
	if err == nil {
		r, err = handleEverything(ctx, cfg, stdout, stderr)
	}

	if err != nil {
		fmt.Fprintln(stderr, "brokers:", err)

		return exitFailed
	}

	if r.doubled > 0 || r.missing > 0 {
		fmt.Fprintln(stdout, "BROKEN: doubled and missing must be 0.")

		return exitBroken
	}

	fmt.Fprintln(stdout, "Kept: every event has one charge.")

	return exitOK
}

// runPattern makes sure that the topic is a valid name for every broker. The limit comes from PostgreSQL, where a
// table's name may have 63 bytes.
var runPattern = regexp.MustCompile(`^[A-Za-z0-9_-]{1,32}$`)

// parse prints nothing if it returns an error, except the usage with flag.ErrHelp.
func parse(args []string, stderr io.Writer) (config, error) {
	cfg := config{patience: time.Minute}

	flags := flag.NewFlagSet("brokers", flag.ContinueOnError)
	flags.StringVar(&cfg.broker, "broker", "", "`name` of the broker: "+brokerNames())
	flags.StringVar(&cfg.addr, "broker-addr", "", "`address` of the broker (default: localhost; for sql, the value of -db)")
	flags.BoolVar(&cfg.prefetch, "prefetch", false, "keep many messages in flight (rabbitmq, kafka, nats)")
	flags.StringVar(&cfg.dsn, "db", defaultDSN, "`DSN` of the PostgreSQL database")
	flags.StringVar(&cfg.run, "run", "", "`ID` of the batch of events: letters, digits, _ and - (default: generated)")
	flags.IntVar(&cfg.events, "events", 100, "`number` of events")

	flags.SetOutput(io.Discard)

	if err := flags.Parse(args); err != nil {
		flags.SetOutput(stderr)

		if errors.Is(err, flag.ErrHelp) {
			flags.Usage()
		}

		return cfg, err
	}

	known, ok := brokers[cfg.broker]

	switch {
	case flags.NArg() > 0:
		return cfg, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case !ok:
		return cfg, fmt.Errorf("-broker %q: must be one of %s", cfg.broker, brokerNames())
	case cfg.broker == "gochannel" && cfg.addr != "":
		return cfg, errors.New("-broker-addr: gochannel runs in this process and has no address")
	case cfg.prefetch && !known.prefetches:
		return cfg, fmt.Errorf("-prefetch: not supported for %s", cfg.broker)
	case cfg.events < 1:
		return cfg, fmt.Errorf("-events %d: must be positive", cfg.events)
	case cfg.run == "":
		cfg.run = watermill.NewShortUUID()
	case !runPattern.MatchString(cfg.run):
		return cfg, fmt.Errorf("-run %q: must be 1 to 32 letters, digits, _ and -", cfg.run)
	}

	switch {
	case cfg.addr != "":
	case cfg.broker == "sql":
		cfg.addr = cfg.dsn
	default:
		cfg.addr = known.defaultAddr
	}

	return cfg, nil
}

// handleEverything publishes the events, waits until all are handled, and prints the result.
func handleEverything(ctx context.Context, cfg config, stdout, stderr io.Writer) (_ *result, err error) {
	logger := watermill.NewSlogLogger(slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelError})))

	db, err := openDatabase(ctx, cfg.dsn)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	b, err := openBroker(ctx, cfg, logger)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()

	fmt.Fprintf(stdout, "run %s on %s: %d events, each published twice\n", cfg.run, cfg.broker, cfg.events)

	before, err := readResult(ctx, db, cfg.run)
	if err != nil {
		return nil, err
	}

	orders := ordersOf(cfg)
	if err := recordEvents(ctx, db, orders); err != nil {
		return nil, err
	}

	err = withService(ctx, cfg, db, b, logger, func() error {
		messageUUIDs, err := publishTwice(b.publisher, cfg.topic(), orders)
		if err != nil {
			return err
		}

		return awaitHandled(ctx, cfg, db, messageUUIDs)
	})
	if err != nil {
		return nil, err
	}

	r, err := readResult(ctx, db, cfg.run)
	if err != nil {
		return nil, err
	}

	fmt.Fprintf(stdout, "  events     %6d\n", r.events)
	fmt.Fprintf(stdout, "  deliveries %6d  %d this time; in all: %s\n", r.deliveries, r.deliveries-before.deliveries, r.perBroker)
	fmt.Fprintf(stdout, "  charges    %6d  %d this time\n", r.charges, r.charges-before.charges)
	fmt.Fprintf(stdout, "  doubled    %6d\n", r.doubled)
	fmt.Fprintf(stdout, "  missing    %6d\n", r.missing)

	return r, nil
}
