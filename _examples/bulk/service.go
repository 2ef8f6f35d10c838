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

// About four transactions run at a time, and each can take a batch. So that the next batches are complete when a
// transaction ends, about as many messages must be in flight.
const (
	batch    = 1000
	prefetch = 4 * batch
)

// counters say what happened to the messages that were delivered.
type counters struct{ processed, duplicates, inserts atomic.Int64 }

func (c *counters) deliveries() int64 { return c.processed.Load() + c.duplicates.Load() }

// withService starts the service, calls fn, and stops the service.
func withService(
	ctx context.Context, db *sql.DB, subscriber message.Subscriber, topic string, count *counters, logger watermill.LoggerAdapter, fn func() error,
) error {
	ib, err := inbox.New(db, inbox.Postgres,
		inbox.WithTable("bulk_example.inbox"),
		inbox.WithBatching(batch),
		inbox.WithLogger(logger),
		inbox.WithHooks(inbox.Hooks{
			Processed: func(context.Context, inbox.Event) { count.processed.Add(1) },
			Duplicate: func(context.Context, inbox.Event) { count.duplicates.Add(1) },
		}))
	if err != nil {
		return err
	}

	if err := ib.Migrate(ctx); err != nil {
		return err
	}

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: time.Minute}, logger)
	if err != nil {
		return err
	}

	// Without it, a message that always fails would hold up its partition.
	retrying, err := ib.Subscriber("billing", subscriber, inbox.WithStoreOnFailure(), inbox.WithoutOrder())
	if err != nil {
		return err
	}

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", topic, retrying, inbox.Batch(
		func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
			count.inserts.Add(1)

			return insertReadings(ctx, tx, msgs)
		}))

	ended := make(chan error, 1)
	go func() { ended <- router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-router.Running():
		return errors.Join(fn(), router.Close(), <-ended)
	case err := <-ended:
		return err
	}
}
