package publishing_test

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRecovery(t *testing.T) {
	t.Parallel()

	for _, m := range modes {
		testdb.ForEachDialect(t, m.name+": a failed publish is repeated without the handler", func(t *testing.T, db *testdb.DB) {
			s := newService(t, db)
			s.broker.refuse("2", 2)

			var runs atomic.Int32

			source := s.consume(t, m, func(msg *message.Message) error {
				ctx := msg.Context()

				err := errors.Join(s.Write(ctx, "e1"), s.publish(ctx, "1"), s.publish(ctx, "2"))
				if runs.Add(1) == 1 {
					return errFailed
				}

				return err
			})

			s.finish(t, source, "e1")
			s.RequireOnce(t, "e1")
			require.Equal(t, "runs of the handler", runs.Load(), 2)
			s.broker.require(t, "paid:1", "paid:2")
			require.Equal(t, "UUID of the repetition", s.broker.messages[1].UUID, s.broker.refused[0].UUID)
			s.awaitForgotten(t)
		})

		onOneDialect(t, m.name+": an unknown publisher is an error until the process has it", func(t *testing.T, first *service) {
			first.leaveUnsent(t, "1")

			s := newServiceWithoutPublisher(t, first.DB)
			source := s.consume(t, m, func(msg *message.Message) error { return mustNotRun(msg.Context()) })

			require.Equal(t, "acked", deliver(t, source, "e1"), m.stored)

			if m.stored {
				require.Eventually(t, "a stored message that names the publisher", func() bool {
					return s.Int(t, "SELECT count(*) FROM "+s.Table("inbox_payloads")+` WHERE last_error LIKE '%"events"%no publisher of that name%'`) == 1
				})
			}

			s.addPublisher(t)

			if !m.stored {
				s.finish(t, source, "e1")
			}

			s.AwaitEmptyQueue(t)
			s.broker.require(t, "paid:1")
		})
	}

	onOneDialect(t, "a stored message is published although a PoisonQueue acks the failure", func(t *testing.T, s *service) {
		s.broker.refuse("1", 1)
		s.finish(t, s.consume(t, mode{stored: true}, func(msg *message.Message) error { return s.publish(msg.Context(), "1") }, newPoisonQueue(t)), "e1")
		s.broker.require(t, "paid:1")
	})

	onOneDialect(t, "returned messages follow the kept messages of their topic, also in a later attempt", func(t *testing.T, s *service) {
		source, router := running.NewBroker(), message.NewDefaultRouter(nil)
		s.broker.refuse("kept", 1)

		_, err := s.Inbox.AddHandler(router, "billing", "orders", source, "paid", s.events, func(msg *message.Message) ([]*message.Message, error) {
			return []*message.Message{newMessage(msg.Context(), "returned")}, s.publish(msg.Context(), "kept")
		}, inbox.WithBackoff(time.Millisecond, time.Millisecond))
		require.OK(t, err)
		running.Run(t, router)

		s.finish(t, source, "e1")
		s.broker.require(t, "paid:kept", "paid:returned")
		s.awaitForgotten(t)
	})

	onOneDialect(t, "the next message of an ordering key waits for the publish", func(t *testing.T, s *service) {
		s.broker.refuse("e1", 3)

		oneKey := inbox.WithOrderingKey(func(*message.Message) string { return "ann" })
		source := s.consume(t, mode{stored: true, inTx: true, options: []inbox.SubscriberOption{oneKey}}, func(msg *message.Message) error {
			return s.publish(msg.Context(), msg.UUID)
		})

		source.DeliverIDs(t, "e1", "e2")
		s.AwaitEmptyQueue(t)
		s.broker.require(t, "paid:e1", "paid:e2")
	})
}

const childVariable = "INBOX_TEST_PUBLISHING_CHILD"

type childSpec struct {
	process.Database

	Direct bool // the middleware alone
}

// kill is a publisher that kills its process.
func kill(string, ...*message.Message) error {
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		return err
	}

	return errors.Join(self.Kill(), process.UntilStopped())
}

// dieInPublish commits an event, and dies before its message is published.
func dieInPublish(spec childSpec) error {
	db, err := spec.Open()
	if err != nil {
		return err
	}

	ib, err := db.NewInbox(billingOfOrders...)
	if err != nil {
		return err
	}

	source, router := running.NewBroker(), message.NewDefaultRouter(nil)
	events, publisherErr := ib.Publisher("events", running.PublisherFunc(kill))
	subscriber, err := ib.Subscriber("billing", source, inbox.WithLease(time.Second))

	if err = errors.Join(publisherErr, err); err != nil {
		return err
	}

	if spec.Direct {
		return fixture.Handle(ib, message.NewMessage("e1", nil), func(ctx context.Context) error { return events.Publish("paid", newMessage(ctx, "1")) })
	}

	router.AddConsumerHandler("billing", "orders", subscriber, func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return events.Publish("paid", newMessage(msg.Context(), "1")) })
	})

	go func() { source <- message.NewMessage("e1", nil) }()

	return router.Run(context.Background())
}

func crashInPublish(t *testing.T, db *testdb.DB, direct bool) {
	t.Helper()

	child := process.Start(t, childVariable, childSpec{Database: process.DatabaseOf(db), Direct: direct})
	require.Equal(t, "end of the child", child.AwaitEnd(t), "signal: killed")
}

func TestAfterSIGKILLAStoredEventPublishesWithoutReachingItsHandler(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.Open(t, testdb.PGX)
	db.SetTiming(t, func(d *timing.Durations) { d.Poll = 50 * time.Millisecond })

	s, calls := newService(t, db), new(atomic.Int32)
	countCalls := running.Before(func(*message.Message) error {
		calls.Add(1)

		return nil
	})
	crashInPublish(t, db, false)

	s.consume(t, mode{stored: true, inTx: true}, func(msg *message.Message) error { return mustNotRun(msg.Context()) }, countCalls)
	s.AwaitEmptyQueue(t)
	s.broker.require(t, "paid:1")
	require.Equal(t, "calls of the handler", calls.Load(), 0)
}
