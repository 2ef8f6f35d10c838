// Command console shows the inbox of an outdoor shop in the browser. Nothing has to be installed: the broker is Watermill's
// in-memory Pub/Sub, and the database is a temporary SQLite file.
//
//	go run . [-listen ADDRESS] [-write=false]
//
// It begins with the orders of the last hour, of which some failed: receipts to addresses that do not exist, cards that were
// declined, a payment provider that is down. More orders come in while it runs, and the warehouse is slow, so you can watch
// its events wait. Try searching the dead letters for order 48201 and correcting its mail domain. Ctrl-C ends the program and
// deletes its data.
//
// Start reading in serve.go, which mounts the console. shop.go has the handlers, and orders.go the orders.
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

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)

	cancel()
	os.Exit(code)
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("console", flag.ContinueOnError)
	flags.SetOutput(stderr)
	listen := flags.String("listen", "localhost:8080", "`address` of the console")
	write := flags.Bool("write", true, "let the browser change events and pause consumers")

	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		return 2
	}

	s, err := openShop(ctx)
	if err == nil {
		err = errors.Join(serve(ctx, s.inbox, *listen, *write, stdout), s.close())
	}

	if err != nil {
		fmt.Fprintln(stderr, "console:", err)

		return 2
	}

	return 0
}
