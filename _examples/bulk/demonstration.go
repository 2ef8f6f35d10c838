package main

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// counters say what happened to the messages that were delivered.
type counters struct{ processed, duplicates, inserts atomic.Int64 }

func (c *counters) deliveries() int64 { return c.processed.Load() + c.duplicates.Load() }

// withService starts the service, calls fn, and stops the service.
func withService(
	ctx context.Context, db *sql.DB, subscriber message.Subscriber, topic string, count *counters, logger watermill.LoggerAdapter, fn func() error,
) error {
	ib, err := newInbox(ctx, db,
		inbox.WithLogger(logger),
		inbox.WithHooks(inbox.Hooks{
			Processed: func(context.Context, inbox.Event) { count.processed.Add(1) },
			Duplicate: func(context.Context, inbox.Event) { count.duplicates.Add(1) },
		}))
	if err != nil {
		return err
	}

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: time.Minute}, logger)
	if err != nil {
		return err
	}

	insert := func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
		count.inserts.Add(1)

		return insertReadings(ctx, tx, msgs)
	}

	if err := addBilling(router, ib, topic, subscriber, insert); err != nil {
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
