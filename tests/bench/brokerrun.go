package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox"
)

// brokerRun is a run in which a contestant handles the events of one topic.
type brokerRun struct {
	contestant
	*brokerRoute

	db      *sql.DB
	topic   string
	backlog int // events that are published before the consumer starts
	pending *pending
}

// stalled is how long a run may take before it fails.
const stalled = 2 * time.Minute

// work measures from the first completed event to the last. By then, connections are open and partitions assigned.
func (r *brokerRun) work(ctx context.Context, m *meter) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, stalled, fmt.Errorf("not done after %s", stalled))
	defer cancel()

	if r.mode == databaseAlone {
		return r.inBulk(ctx, m)
	}

	if r.topic, err = r.newTopic(); err != nil {
		return err
	}

	if err := r.publishAll(); err != nil {
		return err
	}

	stop, err := r.start(ctx)
	if err != nil {
		return err
	}

	err = r.drain(ctx, m)

	return firstOf(err, stop(), r.count(ctx))
}

// publishers is how many goroutines publish the backlog.
const publishers = 32

func (r *brokerRun) publishAll() error {
	var group errgroup.Group

	for p := range publishers {
		group.Go(func() error {
			for i := p; i < r.backlog; i += publishers {
				if err := r.publish(); err != nil {
					return err
				}
			}

			return nil
		})
	}

	return group.Wait()
}

func (r *brokerRun) publish() error {
	msg := message.NewMessage(watermill.NewUUID(), []byte(payload))
	r.pending.add(msg.UUID)

	return r.publisher.Publish(r.topic, msg)
}

// drain measures how fast the backlog is handled.
func (r *brokerRun) drain(ctx context.Context, m *meter) error {
	if err := await(ctx, r.pending.begun); err != nil {
		return err
	}

	if err := m.start(ctx); err != nil {
		return err
	}

	left := r.pending.left()

	if err := r.pending.awaitAll(ctx); err != nil {
		return fmt.Errorf("%d of %d events: %w", r.pending.left(), r.backlog, err)
	}

	return m.stop(ctx, int64(left))
}

// count fails if an event was lost, or was handled twice in spite of an inbox.
func (r *brokerRun) count(ctx context.Context) error {
	query := `SELECT count(*), count(DISTINCT order_id) FROM bench.charges`
	if r.mode == storeOnly {
		query = `SELECT count(*), count(*) FROM bench.inbox`
	}

	var effects, events int
	if err := r.db.QueryRowContext(ctx, query).Scan(&effects, &events); err != nil {
		return err
	}

	if events != r.pending.added || effects != events && r.mode != withoutInbox {
		return fmt.Errorf("%s on %s: %d effects of %d events, of which there are %d", r.name, r.brokerRoute, effects, events, r.pending.added)
	}

	return nil
}

// start starts the consumer.
func (r *brokerRun) start(ctx context.Context) (stop func() error, err error) {
	ib, err := newInbox(r.db, append(r.opts, inbox.WithHooks(r.hooks()))...)
	if err != nil {
		return nil, err
	}

	if r.mode == storeOnly {
		return r.storeAll(ctx, ib)
	}

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: 10 * time.Second}, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}

	if r.mode == sameTransaction || r.mode == together {
		router.AddMiddleware(ib.Middleware)
	}

	subscribers, err := r.subscribers(ib)
	if err != nil {
		return nil, err
	}

	for i, sub := range subscribers {
		name := fmt.Sprint("billing", i)

		if r.mode != addedHandler {
			router.AddConsumerHandler(name, r.topic, sub, r.handler())
		} else if _, err := ib.AddConsumerHandler(router, name, r.topic, sub, r.handler(), r.handlerOpts...); err != nil {
			return nil, err
		}
	}

	ended := make(chan error, 1)

	go func() { ended <- router.Run(context.WithoutCancel(ctx)) }()

	return func() error { return firstOf(router.Close(), <-ended) }, nil
}

// hooks count completed events if the inbox knows best when an event is completed.
func (r *brokerRun) hooks() inbox.Hooks {
	switch r.mode {
	case sameTransaction, addedHandler, storeInTx, together:
		return inbox.Hooks{Processed: func(_ context.Context, ev inbox.Event) { r.pending.done(ev.ID) }}
	case storeOnly:
		return inbox.Hooks{Timed: func(s inbox.Step) {
			if s.Name == inbox.StepStore && s.Err == nil {
				for _, ev := range s.Events {
					r.pending.done(ev.ID)
				}
			}
		}}
	default:
		return inbox.Hooks{}
	}
}

func (r *brokerRun) handler() message.NoPublishHandlerFunc {
	switch r.mode {
	case sameTransaction, addedHandler:
		return func(msg *message.Message) error {
			tx, _ := inbox.TxFromContext(msg.Context())

			return chargeOf(tx, msg)
		}
	case together:
		return inbox.Batch(r.charge)
	case storeInTx:
		return func(msg *message.Message) error {
			return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return chargeOf(tx, msg) })
		}
	default:
		plain := inTx(r.db, charge)

		return func(msg *message.Message) error {
			err := plain(context.WithoutCancel(msg.Context()), msg.UUID)
			if err == nil {
				r.pending.done(msg.UUID)
			}

			return err
		}
	}
}

// subscribers returns as many subscribers as are needed for the run's number of subscriptions.
func (r *brokerRun) subscribers(ib *inbox.Inbox) (subs []message.Subscriber, err error) {
	open, several := r.plain, r.broker == "rabbitmq"
	if r.prefetched {
		open = r.prefetching
	}

	if r.open != nil {
		open = r.open
	}

	n := 1
	if several && r.mode != storeInTx {
		n = r.width
	}

	for range n {
		sub, err := open(r.topic)
		if err != nil {
			return nil, err
		}

		if r.mode == storeInTx {
			ingest := 1
			if several {
				ingest = r.width
			}

			opts := []inbox.SubscriberOption{inbox.WithIngest(ingest), inbox.WithConcurrency(inboxConcurrency)}

			sub, err = ib.Subscriber(consumer, sub, append(opts, r.handlerOpts...)...)
			if err != nil {
				return nil, err
			}
		}

		subs = append(subs, sub)
	}

	return subs, nil
}

// storeAll stores messages, and reads none of those that are dispatched.
func (r *brokerRun) storeAll(ctx context.Context, ib *inbox.Inbox) (stop func() error, err error) {
	sub, err := r.plain(r.topic)
	if err != nil {
		return nil, err
	}

	ingest := 1
	if r.broker == "rabbitmq" {
		ingest = r.width
	}

	stored, err := ib.Subscriber(consumer, sub, inbox.WithIngest(ingest), inbox.WithConcurrency(16))
	if err != nil {
		return nil, err
	}

	if _, err := stored.Subscribe(ctx, r.topic); err != nil {
		return nil, errors.Join(err, stored.Close())
	}

	return stored.Close, nil
}

// chargeOf calls [charge] for a message.
func chargeOf(tx *sql.Tx, msg *message.Message) error {
	return charge(context.WithoutCancel(msg.Context()), tx, msg.UUID)
}
