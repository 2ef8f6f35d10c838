package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
)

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
