// Command payment shows a handler that charges cards through a payment provider. The provider misbehaves, the worker is
// killed, and still each customer pays once. It needs only Go:
//
//	go run . [-orders N] [-kill=false] [-idempotency=false]
//
// The provider answers some calls with status 429 or 503, and expired cards with 402. It sometimes charges a card
// without responding. The broker is Watermill's in-memory Pub/Sub, which loses its messages when the process ends; by
// then, the inbox has stored them in a SQLite file. After a third of the charges, the worker is killed with SIGKILL,
// while it waits for an answer. A second worker receives nothing from its broker, and continues with the stored
// messages.
//
// The table at the end adds up: orders are charged or refused, and each call has one outcome. With -idempotency=false,
// calls have no idempotency key, and some customers pay twice. Lines with level=ERROR are the inbox's logs of dead
// letters.
//
// The exit code is 0 on success, 1 if an effect was lost or unexpectedly repeated, or 2 if the program could not run.
//
// Start reading in service.go. The rest is the provider and its client (provider.go, client.go), the worker's process
// (worker.go), the program that kills it (demonstration.go, process.go), and the table (report.go).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
)

// Exit codes.
const (
	exitOK     = 0
	exitBroken = 1
	exitFailed = 2
)

type config struct {
	orders     int
	kill, keys bool
}

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	if settings := os.Getenv(workerVariable); settings != "" {
		os.Exit(runWorker(ctx, settings, os.Stdin, os.Stdout, os.Stderr))
	}

	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	cfg, err := parse(args, stderr)
	if errors.Is(err, flag.ErrHelp) {
		return exitOK
	}

	var result *report
	if err == nil {
		result, err = demonstrate(ctx, cfg, stdout, stderr)
	}

	if err != nil {
		fmt.Fprintln(stderr, "payment:", err)

		return exitFailed
	}

	fmt.Fprintln(stdout)
	result.print(stdout)

	if !result.ok() {
		return exitBroken
	}

	return exitOK
}

func parse(args []string, stderr io.Writer) (cfg config, err error) {
	flags := flag.NewFlagSet("payment", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.IntVar(&cfg.orders, "orders", 24, "`number` of orders")
	flags.BoolVar(&cfg.kill, "kill", true, "kill the worker after a third of the charges")
	flags.BoolVar(&cfg.keys, "idempotency", true, "call the provider with the event's key as idempotency key")

	if err := flags.Parse(args); err != nil {
		return cfg, err
	}

	switch {
	case flags.NArg() > 0:
		return cfg, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case cfg.orders < 1:
		return cfg, fmt.Errorf("-orders %d: must be at least 1", cfg.orders)
	}

	return cfg, nil
}
