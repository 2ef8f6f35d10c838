package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var errBadOrder = errors.New("a bad order")

// These cases need a step that a new service would not need.
func TestWiringOnAnExistingService(t *testing.T) {
	t.Parallel()

	const moved = "1 effects, 0 repeated, 1 poisoned, 1 invoices, waits in a transaction: false"

	follow(t, []remedy{{
		name:     "PlainOnly for a slow handler",
		sections: []string{"docs/store-then-process.md#add-it"},
		run:      slowMove{withoutPlainOnly: true}.run,
		problem:  "1 effects, 0 repeated, 1 poisoned, 1 invoices, waits in a transaction: true",
		want:     moved,
	}, {
		name:     "InTx for a slow handler",
		sections: []string{"docs/store-then-process.md#add-it"},
		run:      slowMove{withoutInTx: true}.run,
		problem:  "1 effects, 1 repeated, 1 poisoned, 2 invoices, waits in a transaction: false",
		want:     moved,
	}, {
		name:     "poison copies of a slow handler",
		sections: []string{"docs/store-then-process.md#add-it"},
		run:      slowMove{withoutPoisonQueue: true}.run,
		problem:  "1 effects, 0 repeated, 0 poisoned, 1 invoices, waits in a transaction: false",
		want:     moved,
	}, {
		name:     "deleting a copied id",
		sections: []string{"docs/identity.md#where-is-your-id"},
		run:      deleteCopiedID,
		problem:  "1 effects, 0 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "ignoring a copied id",
		sections: []string{"docs/identity.md#where-is-your-id"},
		run:      ignoreCopiedID,
		problem:  "1 effects, 0 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "a queue for the poison router",
		sections: []string{"docs/dead-letters.md#react-to-a-failed-event"},
		run:      readPoisonFromAFixedQueue,
		problem:  "map[failed 0:1 failed 1:1]",
		want:     "map[1:1 failed 0:1]",
	}})
}

// slowMove moves the README's handler to Subscriber. Its fields name the step that a careless service leaves out.
type slowMove struct{ withoutPlainOnly, withoutInTx, withoutPoisonQueue bool }

func (m slowMove) run(t *testing.T, s *shop) string {
	if s.follows {
		m = slowMove{}
	}

	s.expected = []string{"dead-letter"} // the bad order

	if m.withoutPlainOnly {
		s.open()
	} else {
		s.openForSlowHandler()
	}

	opts := []inbox.SubscriberOption{
		inbox.WithMaxAttempts(2), inbox.WithHandlerTimeout(require.Patience), inbox.WithBackoff(time.Millisecond, time.Millisecond),
	}
	if !m.withoutPoisonQueue {
		opts = append(opts, inbox.WithPoisonQueue(s.events, "poison"))
	}

	source := running.NewPubSub(t)
	stored := s.subscriber("billing", source, opts...)

	var waitsInTx atomic.Bool

	s.router.AddConsumerHandler("billing", "orders", stored, func(msg *message.Message) error {
		_, open := inbox.TxFromContext(msg.Context())
		waitsInTx.CompareAndSwap(false, open)

		if numberOf(msg) == 0 {
			return errBadOrder
		}

		if m.withoutInTx {
			return s.bill(msg)
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.bill(msg) })
	})
	stop := s.run()

	require.OK(t, source.Publish("orders", newOrder(0), newOrder(1)))
	testdb.AwaitDead(t, s.ib, 1)
	require.Eventually(t, "the invoice", func() bool { return s.broker.Distinct("invoices") > 0 })
	require.Eventually(t, "only the dead letter is stored", func() bool { return s.db.Count(t, "inbox_payloads") == 1 })

	if !m.withoutPoisonQueue {
		require.Eventually(t, "the poison copy", func() bool { return s.broker.Distinct("poison") > 0 })
	}

	stop()

	return fmt.Sprintf("%s, %d invoices, waits in a transaction: %t", s.summary(), s.broker.Distinct("invoices"), waitsInTx.Load())
}

func deleteCopiedID(_ *testing.T, s *shop) string {
	s.open()

	return deliverWithCopiedMetadata(s, s.follows)
}

func ignoreCopiedID(_ *testing.T, s *shop) string {
	s.open(s.ifFollowing(inbox.WithEventID(func(msg *message.Message) string { return msg.UUID }))...)

	return deliverWithCopiedMetadata(s, false)
}

// deliverWithCopiedMetadata is a producer that splits a basket into orders, each with a new UUID.
func deliverWithCopiedMetadata(s *shop, deletesID bool) string {
	s.startCalm(s.charge)

	basket := message.Metadata{"event_id": "basket-1"}

	for i := range orders {
		order := newOrder(i)
		maps.Copy(order.Metadata, basket)

		if deletesID {
			delete(order.Metadata, "event_id")
		}

		s.deliver(order, order)
	}

	return s.summary()
}

// fixedQueue is a subscriber with one queue name for all topics. Like RabbitMQ, it serves its consumers in turn.
type fixedQueue struct {
	consumers []running.Broker
	turn      int
}

func (q *fixedQueue) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	consumer := running.NewBroker()
	q.consumers = append(q.consumers, consumer)

	return consumer.Subscribe(ctx, topic)
}

func (*fixedQueue) Close() error { return nil }

func (q *fixedQueue) deliver(t *testing.T, messages ...*message.Message) {
	t.Helper()

	for _, msg := range messages {
		q.consumers[q.turn].Deliver(t, msg)
		q.turn = (q.turn + 1) % len(q.consumers)
	}
}

// readPoisonFromAFixedQueue delivers the bad order 0 and the healthy order 1.
func readPoisonFromAFixedQueue(t *testing.T, s *shop) string {
	subscriber := new(fixedQueue)

	poisonSubscriber := subscriber
	if s.follows {
		poisonSubscriber = new(fixedQueue)
	}

	s.open()
	s.router.AddConsumerHandler("billing", "orders", subscriber, func(msg *message.Message) error {
		if numberOf(msg) == 0 {
			return errBadOrder
		}

		return s.charge(msg)
	})
	s.run()

	failures := running.NewRouter(t)
	failures.AddMiddleware(s.retry)
	failures.AddConsumerHandler("failures", "poison", poisonSubscriber, func(msg *message.Message) error {
		return s.write(msg.Context(), "failed "+string(msg.Payload))
	})
	running.Run(t, failures)

	subscriber.deliver(t, newOrder(0), newOrder(1))

	// On a shared queue, a copy can return to billing, which poisons it again.
	for i := 0; i < len(s.broker.On("poison")); i++ {
		poisonSubscriber.deliver(t, s.broker.On("poison")[i].Copy())
	}

	return fmt.Sprint(s.db.Effects(t))
}
