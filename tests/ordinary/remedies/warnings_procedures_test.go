package remedies_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestProceduresInWarnings(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "shared-consumer",
		sections: []string{"docs/warnings.md#shared-consumer"},
		run:      splitTheInboxOfTwoServices,
		problem:  "2 effects, 0 repeated, 0 poisoned",
		want:     "4 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "undoing incomplete work",
		sections: []string{"docs/warnings.md#warnings"},
		run:      undoHalfAnOrder,
		problem:  "2 effects, 1 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "subscriber-stopped",
		sections: []string{"docs/warnings.md#a-stopped-or-blocked-subscription"},
		run:      restartAfterTheSubscriberStopped,
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "unlinked-collision",
		sections: []string{"docs/operations.md#erasing-collision-letters"},
		run:      eraseAnUnlinkedCollisionLetter,
		problem:  "1 dead letters",
		want:     "0 dead letters",
	}})
}

// splitTheInboxOfTwoServices has two services with a consumer "billing". Each service has skipped one of two orders.
func splitTheInboxOfTwoServices(t *testing.T, s *shop) string {
	names := []string{"invoices", "parcels"}
	both := []*message.Message{newOrder(0), newOrder(1)}

	serve := func(service *shop, name string, messages ...*message.Message) {
		stop := service.start(func(msg *message.Message) error {
			return service.write(msg.Context(), name+string(msg.Payload))
		})
		service.deliver(messages...)
		stop()
	}

	for i, name := range names {
		old := s.openCareless()
		serve(old, name, both[:i+1]...)
	}

	s.open()

	for i, name := range names {
		service := s.newInstance()
		service.open(inbox.WithTable(s.db.Schema + "." + name))

		// `inbox copy --stopped` makes these two calls.
		require.OK(t, s.ib.CopyProcessed(t.Context(), service.ib, func(int64) {}))
		_, err := s.ib.CopyUnfinished(t.Context(), service.ib)
		require.OK(t, err)

		if s.follows {
			service.forgetBillingOf(both[1-i])
		}

		serve(service, name, both...)
	}

	return s.summary()
}

func undoHalfAnOrder(t *testing.T, s *shop) string {
	order := newOrder(0)

	old := s.openCareless()
	old.middlewares = append(old.middlewares, middleware.NewIgnoreErrors([]error{errFirstAttempt}).Middleware)
	stop := old.start(old.charge)
	old.deliver(order)
	stop()

	if s.follows {
		s.db.Exec(t, "DELETE FROM "+s.db.Table("effects"))
	}

	s.open()
	s.forgetBillingOf(order)
	s.start(func(msg *message.Message) error {
		if err := s.charge(msg); err != nil {
			return err
		}

		return s.write(msg.Context(), "parcel")
	})
	s.deliver(order)

	return s.summary()
}

func restartAfterTheSubscriberStopped(t *testing.T, s *shop) string {
	old := s.openCareless()
	old.middlewares = nil

	// The test ends the subscription from the broker's side.
	stops := make(chan context.CancelFunc, 1)
	source := running.SubscriberFunc(func(ctx context.Context, topic string) (<-chan *message.Message, error) {
		ctx, cancel := context.WithCancel(ctx)
		stops <- cancel

		return old.source.Subscribe(ctx, topic)
	})

	subscriber := old.subscriber("billing", source,
		inbox.WithMaxAttempts(1000), inbox.WithBackoff(time.Second, time.Second))
	old.router.AddConsumerHandler("billing", "orders", subscriber, func(*message.Message) error { return errFirstAttempt })
	stop := old.run()
	old.deliver(newOrder(0))

	stopBroker := require.Await(t, "the subscription", stops)
	stopBroker()
	old.awaitWarning("subscriber-stopped")
	stop()

	s.open()
	queue := s.subscribeAsConsumer("billing", "invoice")
	s.run()
	s.db.AwaitEmptyQueue(t)
	queue.Deliver(t, newOrder(1))
	s.db.AwaitEmptyQueue(t)

	return s.summary()
}

func eraseAnUnlinkedCollisionLetter(t *testing.T, s *shop) string {
	s.expected = []string{"id-collision", "dead-letter"}
	s.open()
	s.middlewares = nil

	s.addRetried(s.charge, inbox.WithCollisionDeadLetters())

	s.run()
	s.deliver(message.NewMessage("order", []byte("Alice has ordered")))
	s.deliver(message.NewMessage("order", []byte("Alice has paid")))
	testdb.AwaitDead(t, s.ib, 1)
	s.db.Exec(t, "DELETE FROM "+s.db.Table("inbox_steps")) // as if the role had not been allowed to insert the link

	_, err := s.ib.Erase(t.Context(), inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "order"}))
	require.OK(t, err)

	if s.follows {
		matches, _, err := s.ib.SearchMessages(t.Context(), inbox.MessageQuery{Payload: "Alice"})
		require.OK(t, err)
		require.Equal(t, "matches of the second search", len(matches), 1)

		_, err = s.ib.Erase(t.Context(), matches[0].Key)
		require.OK(t, err)
	}

	return fmt.Sprintf("%d dead letters", len(testdb.Dead(t, s.ib)))
}
