package remedies_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDeadLettersWiring(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "retrying a CQRS handler",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run:      rejectInAProcessor,
		problem:  "dead letters: 0",
		want:     "dead letters: 1",
	}, {
		name:     "wrapping a framework's handler",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run:      rejectInAFramework,
		problem:  "dead letters: 0",
		want:     "dead letters: 1",
	}, {
		name:     "giving the poison handler its own router",
		sections: []string{"docs/dead-letters.md#react-to-a-failed-event"},
		run:      reactToTwoHandlersFailures,
		problem:  "7 failures",
		want:     "16 failures",
	}})
}

func rejectInAProcessor(t *testing.T, s *shop) string {
	s.open()

	config := s.processorConfig()
	config.AckOnUnknownEvent = false

	processor, err := cqrs.NewEventProcessorWithConfig(s.router, config)
	if s.follows {
		processor, err = cqrsinbox.NewEventProcessor(s.ib, s.router, config, s.retryOptions(inbox.WithoutOrder())...)
	}

	require.OK(t, err)

	charge := s.troubled(s.refusingOrderZero(rejectOrderZero))
	handle := func(ctx context.Context, _ *OrderPlaced) error {
		msg := cqrs.OriginalMessageFromCtx(ctx).Copy()
		msg.SetContext(ctx)

		return charge(msg)
	}
	require.OK(t, processor.AddHandlers(cqrs.NewEventHandler("billing", handle)))

	return s.deadLettersOfADay()
}

func rejectInAFramework(t *testing.T, s *shop) string {
	s.open()

	var source message.Subscriber = s.source

	charge := s.troubled(s.refusingOrderZero(rejectOrderZero))
	handle := func(msg *message.Message) ([]*message.Message, error) { return nil, charge(msg) }

	if s.follows {
		var err error

		source, handle, err = s.ib.WrapHandler("billing", source, handle, s.retryOptions(inbox.WithoutOrder())...)
		require.OK(t, err)
	}

	s.router.AddHandler("billing", "orders", source, "invoices", s.events, handle)

	return s.deadLettersOfADay()
}

// deadLettersOfADay runs a router whose handler rejects order 0.
func (s *shop) deadLettersOfADay() string {
	s.t.Helper()

	s.expected = deadLetterLines
	s.skipRetryingMiddlewares()
	s.run()
	s.day()
	s.awaitNothingUnfinished()
	s.db.RequireOnce(s.t, "1", "2", "3", "4", "5", "6", "7")

	return fmt.Sprint("dead letters: ", len(testdb.Dead(s.t, s.ib)))
}

// reactToTwoHandlersFailures has two handlers that fail for all orders: one behind PoisonQueue, and one with
// WithPoisonQueue. One order has no id, and one is too old. The outage hits the poison handler.
func reactToTwoHandlersFailures(t *testing.T, s *shop) string {
	s.expected = append([]string{"no-event-id"}, deadLetterLines...)
	s.open(inbox.WithRefuseOlderThan(time.Hour))
	s.skipRetryingMiddlewares()

	table := s.db.Table("failures")
	s.db.Exec(t, "CREATE TABLE "+table+" (handler varchar(20), order_id int, PRIMARY KEY (handler, order_id))")

	insert := "INSERT INTO " + table + " VALUES ($1, $2) ON CONFLICT DO NOTHING"
	if s.db.Engine.Dialect == inbox.MySQL {
		insert = "INSERT IGNORE INTO " + table + " VALUES (?, ?)"
	}

	record := s.troubled(func(msg *message.Message) error {
		return s.exec(msg.Context(), insert, msg.Metadata.Get(middleware.PoisonedHandlerKey), numberOf(msg))
	})

	if s.follows {
		failures := running.NewRouter(t)
		failures.AddMiddleware(s.retry)
		failures.AddConsumerHandler("failures", "poison", s.source, record)
		running.Run(t, failures)
	} else {
		s.router.AddConsumerHandler("failures", "poison", s.source, record)
	}

	reject := func(msg *message.Message) error { return inbox.Reject(msg.Context(), errors.New("no such customer")) }
	billing, shipping := running.NewBroker(), running.NewBroker()

	s.router.AddConsumerHandler("billing", "orders", billing, reject)
	_, err := s.ib.AddConsumerHandler(s.router, "shipping", "orders", shipping, reject, s.retryOptions(inbox.WithoutOrder())...)
	require.OK(t, err)
	s.run()

	ids := []string{"", "01ARZ3NDEKTSV4RRFFQ69G5FAV"} // a ULID of 2016
	for len(ids) < orders {
		ids = append(ids, watermill.NewULID())
	}

	for number, id := range ids {
		order := newOrder(number)
		order.UUID = id
		billing.Deliver(t, order.Copy())
		shipping.Deliver(t, order.Copy())
	}

	require.Eventually(t, "the copies", func() bool { return len(s.broker.On("poison")) >= 2*orders })

	copies := s.broker.On("poison")
	s.deliver(copies...)
	s.deliver(copies...)

	return fmt.Sprintf("%d failures", s.db.Int(t, "SELECT count(*) FROM "+table))
}
