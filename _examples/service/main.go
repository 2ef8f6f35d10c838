// Command service charges customers for their orders and mails them. It is a template for a production service, explained
// in docs/wiring.md. BROKER_URL selects RabbitMQ, Kafka or NATS.
//
//	export DATABASE_URL='postgres://localhost/shop?sslmode=disable&connect_timeout=5'
//	export BROKER_URL=amqp://guest:guest@localhost/
//	export MAIL_URL=http://localhost:8025/mails
//	go run .
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/lib/pq"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/metrics"
)

func main() {
	slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stdout, nil)))

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := start(ctx); err != nil {
		slog.Error("The service has failed", "error", err)
		os.Exit(1)
	}
}

type config struct{ databaseURL, brokerURL, mailURL string }

func start(ctx context.Context) error {
	for _, name := range []string{"DATABASE_URL", "BROKER_URL", "MAIL_URL"} {
		if os.Getenv(name) == "" {
			return fmt.Errorf("%s is not set", name)
		}
	}

	listener, err := net.Listen("tcp", ":8080")
	if err != nil {
		return err
	}

	return run(ctx, config{os.Getenv("DATABASE_URL"), os.Getenv("BROKER_URL"), os.Getenv("MAIL_URL")}, listener)
}

// Billing needs up to 16 connections for prefetched messages and 16 for retries, the mailer 8, and each subscriber 4. These peaks
// rarely coincide, and 30 lets three processes fit PostgreSQL's default limit.
const poolSize = 30

// tables are created in one transaction. The lock serialises processes that start at the same time.
const tables = `
SELECT pg_advisory_xact_lock(hashtext('tables of the service'));
CREATE TABLE IF NOT EXISTS charges (order_id text PRIMARY KEY, customer text NOT NULL, cents bigint NOT NULL);
CREATE TABLE IF NOT EXISTS mails (order_id text NOT NULL, receipt text NOT NULL);`

// run returns when ctx has ended and the running handlers have finished, or with the first error.
func run(ctx context.Context, cfg config, listener net.Listener) error {
	db, err := sql.Open("postgres", cfg.databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()

	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)       // with the default of 2, the pool keeps reconnecting
	db.SetConnMaxIdleTime(time.Minute) // returns the connections of a burst

	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewDBStatsCollector(db, "shop"))

	m, err := metrics.New(registry)
	if err != nil {
		return err
	}

	ib, err := inbox.New(db, inbox.Postgres,
		inbox.WithTxTimeout(40*time.Second),
		inbox.WithRetention(30*24*time.Hour),
		inbox.WithRefuseOlderThan(13*24*time.Hour),
		inbox.WithDeadLetterRetention(90*24*time.Hour), // they contain customer data; an expired order is never charged
		inbox.WithHooks(m.Hooks()))
	if err != nil {
		return err
	}

	m.Watch(ib)

	if _, err := db.ExecContext(ctx, tables); err != nil {
		return err
	}

	if err := ib.Migrate(ctx); err != nil {
		return err
	}

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: 40 * time.Second}, watermill.NewSlogLogger(nil))
	if err != nil {
		return err
	}

	subscribers := make(map[string]subscriber)

	for _, consumer := range []string{"billing", "mailer"} {
		if subscribers[consumer], err = newSubscriber(cfg.brokerURL, consumer); err != nil {
			return err
		}

		m.WatchSubscriber(consumer, subscribers[consumer])
	}

	if err := errors.Join(addBilling(ib, router, subscribers["billing"], cfg), addMailer(ib, router, subscribers["mailer"], cfg)); err != nil {
		return err
	}

	router.AddPlugin(ib.Plugin)

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return consume(ctx, router) })
	group.Go(func() error { return serveHTTP(ctx, listener, readiness{ib, router, subscribers}, registry) })

	return group.Wait()
}

// consume runs the router until ctx ends, and then lets running handlers finish.
func consume(ctx context.Context, router *message.Router) error {
	ended := make(chan error, 1)
	go func() { ended <- router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-ctx.Done():
		return errors.Join(router.Close(), <-ended)
	case err := <-ended:
		return errors.Join(errors.New("the router stopped unexpectedly"), err)
	}
}
