package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
)

// problem is what causes an alert, and how to resolve it.
type problem struct {
	alert    string // also the name of the service
	noUpkeep bool   // the service does not call Inbox.Run
	stored   bool   // the service uses store-then-process
	lossy    bool   // the service stores no failed message, and gets each message only once

	subscriberOptions []inbox.SubscriberOption

	options func(s *service) []inbox.Option
	handle  func(s *service, msg *message.Message) error // until the problem is resolved; if nil, messages succeed
	cause   func(ctx context.Context, s *service) error

	remedy string
	fix    func(ctx context.Context, s *service) error
}

// healthy is the name of the service that has no problem.
const healthy = "Healthy"

var problems = []problem{
	{
		alert:  "InboxConsumerUnhealthy",
		cause:  func(_ context.Context, s *service) error { return s.router.Close() },
		remedy: "the router runs again",
		fix:    redeploy,
	},
	{
		alert: "InboxMostAttemptsFail",
		handle: func(s *service, msg *message.Message) error {
			if rand.N(4) == 0 {
				return nil
			}

			return fail(s, msg)
		},
		cause:  publishSteadily(func() event { return newEvent(0) }),
		remedy: "the handler is fixed",
	},
	{
		alert:  "InboxDatabaseNotReached",
		cause:  func(_ context.Context, s *service) error { s.proxy.setCut(true); return nil },
		remedy: "the database is back",
		fix:    func(_ context.Context, s *service) error { s.proxy.setCut(false); return nil },
	},
	{
		alert: "InboxDatabaseNotReachedBySome",
		cause: func(_ context.Context, s *service) error {
			pool, err := sql.Open("postgres", "")
			if err != nil {
				return err
			}

			cut, err := inbox.New(pool, inbox.Postgres)
			if err != nil {
				return err
			}

			s.second.Watch(cut)

			return pool.Close()
		},
		remedy: "the second process reaches the database, too",
		fix:    func(_ context.Context, s *service) error { s.second.Watch(s.inbox); return nil },
	},
	{
		alert: "InboxSubscriberNotReady",
		cause: func(_ context.Context, s *service) error {
			s.metrics.WatchSubscriber("billing", disconnectedSubscriber{s})

			return nil
		},
		remedy: "the broker is back",
	},
	{
		alert:  "InboxEventsUnprocessed",
		stored: true,
		handle: hang,
		cause: func(ctx context.Context, s *service) error {
			if err := s.publish(newEvent(0)); err != nil {
				return err
			}

			return s.backdate(ctx, "", "received_at", time.Hour)
		},
		remedy: "the handler's dependency responds again",
	},
	{
		alert: "InboxMessagesUnpublished",
		options: func(*service) []inbox.Option {
			return []inbox.Option{inbox.WithConsumer(func(*message.Message) string { return "billing" })}
		},
		cause:  failToPublish,
		remedy: "the messages are discarded",
		fix:    discardUnpublished,
	},
	{
		alert:  "InboxConsumerPaused",
		cause:  func(ctx context.Context, s *service) error { return s.inbox.Pause(ctx, "billing") },
		remedy: "the consumer is resumed",
		fix:    func(ctx context.Context, s *service) error { return s.inbox.Resume(ctx, "billing") },
	},
	{
		alert:  "InboxDeadLettersGrowing",
		stored: true,
		handle: fail,
		cause:  publishSteadily(func() event { return newEvent(0) }),
		remedy: "the handler is fixed, and a dead letter requeued",
		fix:    func(ctx context.Context, s *service) error { return s.decideDeadLetter(ctx, s.inbox.Requeue) },
	},
	{
		alert:  "InboxKeysBlocked",
		stored: true,
		subscriberOptions: []inbox.SubscriberOption{
			inbox.WithOrderingKey(func(*message.Message) string { return "account-1" }), inbox.WithStrictOrder(),
		},
		handle: fail,
		cause:  func(_ context.Context, s *service) error { return s.publish(newEvent(0)) },
		remedy: "the handler is fixed, and the blocking dead letter requeued",
		fix:    func(ctx context.Context, s *service) error { return s.decideDeadLetter(ctx, s.inbox.Requeue) },
	},
	{
		alert: "InboxRefusedLettersStay",
		lossy: true,
		handle: func(s *service, msg *message.Message) error {
			// The mistake: a transaction that is stricter than the event's.
			tx, err := s.inbox.DB().BeginTx(msg.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable})
			if err != nil {
				return err
			}

			return tx.Commit()
		},
		cause:  func(_ context.Context, s *service) error { return s.publish(newEvent(0)) },
		remedy: "the handler is fixed, and the letter discarded",
		fix:    func(ctx context.Context, s *service) error { return s.decideDeadLetter(ctx, s.inbox.Discard) },
	},
	{
		alert: "InboxEventIDsCollide",
		cause: func(_ context.Context, s *service) error {
			return s.broker.Publish(topic, message.NewMessage("order-1", []byte("placed")), message.NewMessage("order-1", []byte("paid")))
		},
		remedy: "the producer gives each event its own id",
	},
	{
		alert: "InboxDuplicatesJumping",
		cause: func(ctx context.Context, s *service) error {
			e := newEvent(0)

			return publishSteadily(func() event { return e })(ctx, s)
		},
		remedy: "the producer no longer sends the same event",
	},
	{
		alert:    "InboxUpkeepNotRunning",
		noUpkeep: true,
		remedy:   "a process calls Inbox.Run",
		fix:      func(ctx context.Context, s *service) error { return s.startUpkeep(ctx) },
	},
	{
		alert: "InboxUpkeepFailing",
		options: func(s *service) []inbox.Option {
			return []inbox.Option{inbox.WithRetention(time.Hour), inbox.WithArchive(func(context.Context, []inbox.Entry) error {
				if s.isResolved() {
					return nil
				}

				return errors.New("the bucket rejected the write")
			})}
		},
		cause: func(ctx context.Context, s *service) error {
			if err := s.publish(newEvent(0)); err != nil {
				return err
			}

			if err := s.backdate(ctx, "", "processed_at", 2*time.Hour); err != nil {
				return err
			}

			return redeploy(ctx, s) // the first pass of the upkeep is immediate
		},
		remedy: "the archive accepts rows again",
		fix:    redeploy,
	},
	{
		alert:   "InboxPurgeNotRunning",
		options: func(*service) []inbox.Option { return []inbox.Option{inbox.WithRetention(24 * time.Hour)} },
		cause: func(ctx context.Context, s *service) error {
			return s.backdate(ctx, "_upkeep", "succeeded_at", 24*time.Hour)
		},
		remedy: "another process runs the upkeep",
		fix:    redeploy,
	},
	{
		alert:  "InboxOldestPartitionNotDropped",
		handle: fail,
		options: func(*service) []inbox.Option {
			return []inbox.Option{inbox.WithPartitioning(time.Hour), inbox.WithRetention(time.Hour)}
		},
		cause: func(ctx context.Context, s *service) error {
			// A partition that was made three days ago, with an event that fails.
			age := 72 * time.Hour
			from, to := time.Now().Add(-age-time.Hour), time.Now().Add(-age+time.Hour)

			if _, err := s.pool.ExecContext(ctx, fmt.Sprintf("CREATE TABLE %[1]s_p_old PARTITION OF %[1]s FOR VALUES FROM ('%[2]s') TO ('%[3]s')",
				s.table, firstKeyAt(from), firstKeyAt(to))); err != nil {
				return err
			}

			if err := s.publish(newEvent(age)); err != nil {
				return err
			}

			if err := waitUntil(ctx, func() (bool, error) {
				_, found, err := s.deadLetter(ctx)

				return found, err
			}); err != nil {
				return err
			}

			return redeploy(ctx, s)
		},
		remedy: "the dead letter is discarded",
		fix: func(ctx context.Context, s *service) error {
			if err := s.decideDeadLetter(ctx, s.inbox.Discard); err != nil {
				return err
			}

			if err := s.backdate(ctx, "", "processed_at", 2*time.Hour); err != nil {
				return err
			}

			return redeploy(ctx, s)
		},
	},
	{
		alert: "InboxRetentionTooShort",
		options: func(s *service) []inbox.Option {
			if s.isResolved() {
				return []inbox.Option{inbox.WithRetention(30 * 24 * time.Hour)}
			}

			return []inbox.Option{inbox.WithRetention(time.Hour)}
		},
		cause:  publishSteadily(func() event { return newEvent(2 * time.Hour) }),
		remedy: "rows are kept for a month",
		fix:    redeploy,
	},
}

// disconnectedSubscriber stands in for a preset whose broker is down, because the in-memory broker cannot fail.
type disconnectedSubscriber struct{ service *service }

// Ready fails until the problem is resolved.
func (d disconnectedSubscriber) Ready(context.Context) error {
	if d.service.isResolved() {
		return nil
	}

	return errors.New("connection refused")
}

// publishSteadily publishes events until the problem is resolved.
func publishSteadily(next func() event) func(ctx context.Context, s *service) error {
	return func(_ context.Context, s *service) error {
		s.sending.Go(func() {
			tick := time.NewTicker(step / 10)
			defer tick.Stop()

			for range tick.C {
				if s.isResolved() || s.publish(next()) != nil {
					return
				}
			}
		})

		return nil
	}
}

// decideDeadLetter requeues or discards the dead letter.
func (s *service) decideDeadLetter(ctx context.Context, requeueOrDiscard func(ctx context.Context, keys ...inbox.Key) (int64, error)) error {
	key, found, err := s.deadLetter(ctx)
	if err != nil || !found {
		return errors.Join(err, errors.New("there is no dead letter"))
	}

	_, err = requeueOrDiscard(ctx, key)

	return err
}

func (s *service) deadLetter(ctx context.Context) (key inbox.Key, found bool, err error) {
	for dead, err := range s.inbox.Entries(ctx, inbox.Filter{State: inbox.StateDead, Limit: 1}) {
		return dead.Key, err == nil, err
	}

	return key, false, nil
}

// firstKeyAt returns the lowest key of events at a time.
func firstKeyAt(t time.Time) inbox.Key {
	key := inbox.KeyOf(inbox.Event{Time: t})
	clear(key[6:])

	return key
}

// fail is a handler that always fails.
func fail(*service, *message.Message) error { return errors.New("no such customer") }

// hang is a handler that waits until the problem is resolved.
func hang(s *service, msg *message.Message) error {
	select {
	case <-s.resolved:
		return nil
	case <-msg.Context().Done():
		return msg.Context().Err()
	}
}

// failToPublish handles an event whose invoice has been waiting for an hour, because its broker is closed.
func failToPublish(ctx context.Context, s *service) error {
	closed := gochannel.NewGoChannel(gochannel.Config{}, nil)

	publisher, err := s.inbox.Publisher("invoices", closed)
	if err := errors.Join(err, closed.Close()); err != nil {
		return err
	}

	_, err = s.inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice-1", nil))
	})(message.NewMessage("order-1", nil))
	if err == nil {
		return errors.New("a closed broker has accepted a message")
	}

	return s.backdate(ctx, "_outputs", "waits_since", time.Hour)
}

func discardUnpublished(ctx context.Context, s *service) error {
	for e, err := range s.inbox.Entries(ctx, inbox.Filter{Unpublished: true}) {
		if err == nil {
			_, err = s.inbox.Discard(ctx, e.Key)
		}

		if err != nil {
			return err
		}
	}

	return nil
}
