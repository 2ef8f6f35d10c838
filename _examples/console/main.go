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
// Start reading in serve, which mounts the console. shop.go has the handlers, and orders.go the orders.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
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

// serve answers browsers until the context ends.
func serve(ctx context.Context, ib *inbox.Inbox, address string, write bool, stdout io.Writer) error {
	allowed := func(*http.Request) bool { return write } // a service would check the user's role

	pages, err := console.New(ib,
		console.WithName("Northwind Outdoor, demo"),
		console.WithUser(func(*http.Request) string { return "demo user" }),
		console.WithAuthorize(allowed),
		console.WithAuthorizeEdit(allowed),
		console.WithAuthorizeCancel(allowed),
		console.WithAuthorizeErase(allowed),
	)
	if err != nil {
		return err
	}

	mux := http.NewServeMux()
	mux.Handle("/inbox/", pages)

	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}

	fmt.Fprintf(stdout, "Open http://%s/inbox/ in a browser. Ctrl-C ends it.\n", listener.Addr())

	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()

	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}

	return nil
}
