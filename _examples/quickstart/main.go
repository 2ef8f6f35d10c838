// Command quickstart shows what the inbox does. It needs only Go: the broker is Watermill's in-memory Pub/Sub, and the
// database is a SQLite file.
//
//	go run . [-inbox=false] [-events FILE] [-db FILE]
//
// A shop charges a customer for every order event. Each event arrives three times, concurrently and out of order. Some
// handlers fail after they have done their work, one panics, and some receipts cannot be published after the commit.
// Half-way, the service is stopped while handlers are running, and started again. At the end, the program prints a
// table, read from the database, that shows how often customers were charged.
//
// A duplicate does not repeat a receipt that has gone out. Only the restart may repeat a few receipts, under the same
// UUIDs: the inbox records a few times a second which messages it has published.
//
// The exit code is 0 on success, 1 if an event was lost or handled twice in spite of the inbox, or 2 if the program
// could not run.
//
//	-inbox=false  runs the same program with a plain transaction instead of the inbox
//	-events FILE  uses your own events: one JSON object per line, with the fields source (may be empty), id, type,
//	              order_id, customer and amount_cents. Lines with the same source and id are the same event.
//	-db FILE      keeps the database. Within 30 days, another run with the same events charges nobody again.
//
// Start reading in service.go, which has the inbox and the handler. The rest starts and stops the service
// (instance.go), causes failures (delivery.go), simulates a broker (broker.go) and prints the table (report.go).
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
	"path/filepath"
	"sync"
	"time"
)

// Exit codes.
const (
	exitOK     = 0
	exitBroken = 1
	exitFailed = 2
)

type config struct {
	events string
	inbox  bool
	db     string
}

func main() {
	slog.SetLogLoggerLevel(slog.LevelWarn) // the report counts the duplicates, which the inbox would log too

	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	var cfg config

	flags := flag.NewFlagSet("quickstart", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&cfg.events, "events", "", "JSON-lines `file` of order events (default: 300 events of a web shop)")
	flags.BoolVar(&cfg.inbox, "inbox", true, "put the inbox in front of the handler")
	flags.StringVar(&cfg.db, "db", "", "keep the SQLite database in this `file` (default: a temporary file)")

	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return exitOK
		}

		return exitFailed
	}

	if flags.NArg() > 0 {
		fmt.Fprintf(stderr, "quickstart: unexpected argument %q\n", flags.Arg(0))

		return exitFailed
	}

	result, err := demonstrate(ctx, cfg, stdout)
	if err != nil {
		fmt.Fprintln(stderr, "quickstart:", err)

		return exitFailed
	}

	fmt.Fprintln(stdout)
	result.print(stdout)

	verdict, ok := result.verdict(cfg.inbox)
	fmt.Fprintln(stdout, verdict)

	if !ok {
		return exitBroken
	}

	return exitOK
}

// demonstrate loads the events, delivers them to a service that is restarted half-way, and reads the result.
func demonstrate(ctx context.Context, cfg config, stdout io.Writer) (_ *report, err error) {
	file, err := loadEvents(cfg.events)
	if err != nil {
		return nil, err
	}

	if cfg.db == "" {
		dir, err := os.MkdirTemp("", "quickstart-")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(dir)

		cfg.db = filepath.Join(dir, "quickstart.db")
	}

	db, err := openDatabase(ctx, cfg.db)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	if err := prepareDatabase(ctx, db, cfg.inbox, file.events); err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.db, err)
	}

	introduce(stdout, cfg, file)

	n, b := &counters{}, newBroker()
	err = deliverAll(ctx, cfg, b, schedule(file.lines), n, &narrator{w: stdout, start: time.Now()})
	err = errors.Join(err, b.shutDown(), recordRemainingReceipts(ctx, db, b))

	if problem := n.problem(); problem != nil {
		err = errors.Join(err, fmt.Errorf("%d deliveries failed, the last with: %w", n.unexpected.Load(), problem))
	}

	if err != nil {
		return nil, err
	}

	if err := n.save(ctx, db); err != nil {
		return nil, err
	}

	return readReport(ctx, db)
}

func introduce(w io.Writer, cfg config, file *eventFile) {
	fmt.Fprintf(w, "%d events in %s, each delivered %d times, concurrently, out of order.\n",
		len(file.events), filepath.Base(file.name), copies)

	if file.repeats > 0 {
		fmt.Fprintf(w, "%d more lines repeat an event (same source and id) and count as redeliveries.\n", file.repeats)
	}

	if cfg.inbox {
		fmt.Fprintln(w, "The inbox is on; -inbox=false runs the same program without it.")
	} else {
		fmt.Fprintln(w, "The inbox is OFF: the handler uses a plain transaction.")
	}
}

// deliverAll delivers the first half of the events to one instance of the service, and the rest to the next.
func deliverAll(ctx context.Context, cfg config, b *broker, deliveries []orderEvent, n *counters, tell *narrator) error {
	watching, stopWatching := context.WithCancel(ctx)

	var watcher sync.WaitGroup
	watcher.Go(func() { tell.watch(watching, n) })

	defer watcher.Wait()
	defer stopWatching()

	half := len(deliveries) / 2
	unfinished := min(half, mostUnacked)

	err := withService(ctx, cfg, b, n, func() error {
		if err := deliver(ctx, b, deliveries[:half-unfinished]); err != nil {
			return err
		}

		return publish(b, deliveries[half-unfinished:half])
	})
	if err != nil {
		return err
	}

	_, unacked := b.progress()
	tell.say("service stopped mid-work; its replacement gets the %d unacked messages", unacked)

	return withService(ctx, cfg, b, n, func() error {
		if err := b.redeliver(); err != nil {
			return err
		}

		if err := deliver(ctx, b, deliveries[half:]); err != nil {
			return err
		}

		return drain(ctx, b, 0)
	})
}

// withService starts the service, calls fn, and stops the service.
func withService(ctx context.Context, cfg config, b *broker, n *counters, fn func() error) error {
	s, err := startService(ctx, cfg.db, cfg.inbox, b, n)
	if err != nil {
		return err
	}

	return errors.Join(fn(), s.stop())
}
