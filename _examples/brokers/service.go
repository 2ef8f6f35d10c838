package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// withService starts the service, calls fn, and stops the service.
func withService(ctx context.Context, cfg config, db *sql.DB, b *broker, logger watermill.LoggerAdapter, fn func() error) error {
	ib, err := inbox.New(db, inbox.Postgres,
		inbox.WithRetention(30*24*time.Hour), inbox.WithTxTimeout(40*time.Second), inbox.WithTable(inboxTable), inbox.WithLogger(logger))
	if err != nil {
		return err
	}

	if err := ib.Migrate(ctx); err != nil {
		return err
	}

	router, err := message.NewRouter(message.RouterConfig{}, logger)
	if err != nil {
		return err
	}

	router.AddMiddleware(recordDeliveries(db, cfg.broker))
	router.AddPlugin(ib.Plugin)

	// Messages that fail are retried with backoff, and do not hold up the others.
	_, err = ib.AddConsumerHandler(router, "charge_customer", cfg.topic(), b.subscriber, chargeCustomer, inbox.WithoutOrder())
	if err != nil {
		return err
	}

	ended := make(chan error, 1)
	go func() { ended <- router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-router.Running():
		return errors.Join(fn(), router.Close(), <-ended)
	case err := <-ended:
		return err
	}
}
