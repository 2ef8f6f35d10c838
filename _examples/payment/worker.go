package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
)

// workerSettings are passed to a worker as JSON, in the environment variable below.
type workerSettings struct {
	DB, Provider string
	Keys         bool
}

const workerVariable = "PAYMENT_WORKER"

const (
	ordersTopic = "orders"
	consumer    = "cashier"
	concurrency = 4 // calls at a time
	lease       = 2 * time.Second
	callTimeout = 2 * time.Second // may be much longer than the lease, which is renewed while the handler runs
	acked       = "acked"         // the worker prints this after each ack
)

// event is what the services that publish orders know about a message.
type event struct{ ID, Payload string }

func runWorker(ctx context.Context, settings string, stdin io.Reader, stdout, stderr io.Writer) int {
	var s workerSettings

	err := json.Unmarshal([]byte(settings), &s)
	if err == nil {
		err = work(ctx, s, stdin, stdout, watermill.NewSlogLogger(slog.New(slog.NewTextHandler(stderr,
			&slog.HandlerOptions{Level: slog.LevelWarn}))))
	}

	if err != nil {
		fmt.Fprintln(stderr, "worker:", err)

		return exitFailed
	}

	return exitOK
}

// work charges cards until its standard input is closed: by the parent, or because the parent died.
func work(ctx context.Context, s workerSettings, stdin io.Reader, stdout io.Writer, logger watermill.LoggerAdapter) (err error) {
	db, ib, err := openInbox(ctx, s.DB, logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})

	// A logger would report each failed call.
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: 40 * time.Second}, watermill.NopLogger{})
	if err != nil {
		return err
	}

	c := &cashier{provider: s.Provider, client: &http.Client{Timeout: callTimeout}, keys: s.Keys}
	if err := addCashier(router, ib, broker, c); err != nil {
		return err
	}

	ended := make(chan error, 1)
	go func() { ended <- router.Run(ctx) }()

	select {
	case <-router.Running():
	case err := <-ended:
		return err
	}

	err = publishAll(broker, stdin, stdout)

	return errors.Join(err, router.Close(), <-ended)
}

// publishAll plays the services that publish orders. Publish returns after the ack, which is when the message has been
// stored, and long before it is handled.
func publishAll(broker message.Publisher, events io.Reader, stdout io.Writer) error {
	lines := bufio.NewScanner(events)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			return fmt.Errorf("decoding an event: %w", err)
		}

		msg := message.NewMessage(watermill.NewULID(), []byte(e.Payload)) // a new one each time
		msg.Metadata.Set("event_id", e.ID)                                // but always the same event id

		if err := broker.Publish(ordersTopic, msg); err != nil {
			return err
		}

		fmt.Fprintln(stdout, acked)
	}

	return lines.Err()
}
