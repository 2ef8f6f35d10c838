package wiring_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func permutations[T any](items []T) (all [][]T) {
	if len(items) == 0 {
		return [][]T{nil}
	}

	for i, last := range items {
		for _, rest := range permutations(slices.Concat(items[:i], items[i+1:])) {
			all = append(all, append(rest, last))
		}
	}

	return all
}

func TestAddHandlerIsSafeInEveryMiddlewareOrder(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "two failures and redeliveries leave one row", func(t *testing.T, db *testdb.DB) {
		s := newServiceOn(t, db)
		poison, _ := newPoisonQueue(t)

		var ids []string

		for i, order := range permutations([]message.HandlerMiddleware{s.Inbox.Middleware, retry, poison, ignore}) {
			id := fmt.Sprint("order ", i)
			ids = append(ids, id)

			s.calls.Store(0)
			s.router, s.pubsub = message.NewDefaultRouter(nil), running.NewPubSub(t)
			s.router.AddMiddleware(order[:2]...)

			handler, err := s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.pubsub, s.failing(2))
			require.OK(t, err)
			handler.AddMiddleware(order[2])
			s.router.AddMiddleware(order[3])

			running.Run(t, s.router)
			s.deliver(t, id, id, id, id)
			require.OK(t, s.router.Close())
			require.Equal(t, "calls for "+id, s.calls.Load(), 3)
		}

		s.AwaitOnce(t, ids...)

		for _, warning := range s.Log.Errors() {
			require.Equal[any](t, "the warning", warning.Fields["warning"], "poison-queue-in-front")
		}
	})
}

func TestAddHandler(t *testing.T) {
	t.Parallel()

	t.Run("retries, keeps a dead letter with its error and the usual key, and handles it after a requeue", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		s.start(t, s.failing(3), inbox.WithMaxAttempts(3))
		s.deliver(t, "e1")

		letter := s.awaitDeadLetter(t, errBusiness.Error())
		require.Equal(t, "key", letter.Key, inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "e1"}))
		s.RequireOnce(t)

		s.requeue(t, letter)
		s.AwaitOnce(t, "e1")
	})

	t.Run("keeps a message with a placeholder id as a dead letter", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		s.start(t, s.failing(0))
		s.deliver(t, "00000000-0000-0000-0000-000000000000")
		s.awaitDeadLetter(t, inbox.ErrNoEventID.Error())
		s.RequireOnce(t)
	})

	testdb.ForEachDialect(t, "deduplicates requeued dead letters once their ids can be found", func(t *testing.T, db *testdb.DB) {
		var fixed atomic.Bool

		s := newServiceOn(t, db, inbox.WithEventID(func(msg *message.Message) string {
			if !fixed.Load() {
				return "undefined"
			}

			return msg.UUID
		}))
		s.start(t, s.failing(0))
		s.deliver(t, "e1", "e1", "e2", "null")
		fixed.Store(true)
		s.deliver(t, "e2")
		s.requeue(t, testdb.Dead(t, s.Inbox)...)
		s.AwaitOnce(t, "e1", "e2", "null")
		s.deliver(t, "e1")
		s.AwaitOnce(t, "e1", "e2", "null")
	})

	t.Run("keeps the order of a key across failures", func(t *testing.T) {
		t.Parallel()

		s, calls := newService(t), make(chan string, 10)
		s.start(t, func(msg *message.Message) error {
			calls <- msg.UUID

			return s.failing(2)(msg)
		}, inbox.WithOrderingKey(func(*message.Message) string { return "ann" }))
		s.deliver(t, "e1", "e2")
		s.AwaitOnce(t, "e1", "e2")
		require.Equal(t, "calls", []string{<-calls, <-calls, <-calls, <-calls}, []string{"e1", "e1", "e1", "e2"})
		s.Log.RequireWarnings(t)
	})

	t.Run("publishes outputs after a failure and not for a duplicate, also if the function has the middleware already", func(t *testing.T) {
		t.Parallel()

		s, flaky := newService(t), new(running.Recorder)
		flaky.FailNext(1, errNoBroker)

		_, err := s.Inbox.AddHandler(s.router, "billing", "orders", s.pubsub, "invoices", flaky,
			s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				return []*message.Message{msg}, s.failing(0)(msg)
			}), quickly)
		require.OK(t, err)
		running.Run(t, s.router)

		for range 2 {
			s.deliver(t, "e1")
			s.AwaitOnce(t, "e1")
			require.Equal(t, "outputs", flaky.UUIDs(), []string{"e1"})
		}

		s.Log.RequireWarnings(t)
	})

	t.Run("loses nothing if the handler acks early, and rolls back if it nacks", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		s.start(t, func(msg *message.Message) error {
			if s.calls.Load() == 1 {
				msg.Nack()
			}

			msg.Ack()

			return s.failing(1)(msg)
		})
		s.deliver(t, "e1")
		s.AwaitOnce(t, "e1")
		require.Equal(t, "calls", s.calls.Load(), 3)
		s.Log.RequireWarnings(t)
	})

	t.Run("takes a Batch handler", func(t *testing.T) {
		t.Parallel()

		s := newService(t, inbox.WithBatching(16))
		s.pubsub = gochannel.NewGoChannel(gochannel.Config{}, nil)
		s.start(t, inbox.Batch(func(_ context.Context, _ *sql.Tx, msgs []*message.Message) error {
			for _, msg := range msgs {
				if err := s.failing(1)(msg); err != nil {
					return err
				}
			}

			return nil
		}), inbox.WithoutOrder())
		s.AwaitOnce(t, s.deliverTogether(t)...)
		s.Log.RequireWarnings(t)
	})

	t.Run("names a bad argument", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		h := s.failing(0)
		s.start(t, h)

		errOf := func(_ *message.Handler, err error) error { return err }

		for cause, err := range map[string]error{
			"router is nil":      errOf(s.Inbox.AddConsumerHandler(nil, "a", "orders", s.pubsub, h)),
			"subscriber of":      errOf(s.Inbox.AddConsumerHandler(s.router, "a", "orders", nil, h)),
			"function is nil":    errOf(s.Inbox.AddConsumerHandler(s.router, "a", "orders", s.pubsub, nil)),
			"is empty":           errOf(s.Inbox.AddConsumerHandler(s.router, "", "orders", s.pubsub, h)),
			"WithMaxAttempts(0)": errOf(s.Inbox.AddConsumerHandler(s.router, "a", "orders", s.pubsub, h, inbox.WithMaxAttempts(0))),
			"already exists":     errOf(s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.pubsub, h, quickly)),
			"publisher is nil":   errOf(s.Inbox.AddHandler(s.router, "a", "orders", s.pubsub, "out", nil, message.PassthroughHandler)),
		} {
			require.ErrorNames(t, err, cause)
		}

		s.deliver(t, "e1")
		s.AwaitOnce(t, "e1")
	})
}

// deliverTogether delivers enough events at once to form batches, if Publish does not wait for acks.
func (s *service) deliverTogether(t *testing.T) (ids []string) {
	t.Helper()

	ids = running.Numbered("e%d", 40)
	s.deliver(t, ids...)
	require.Eventually(t, "all effects", func() bool { return len(s.Effects(t)) == len(ids) })

	return ids
}
