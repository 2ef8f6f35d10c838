package remedies_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestOrderOnAPreset(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "nats") {
		return
	}

	follow(t, []remedy{{
		name:     "a key under the middleware",
		sections: []string{"docs/order.md#choose-your-setup"},
		run:      orderPresetUnderMiddleware,
		want:     allOnce,
	}, {
		name:     "a key under AddHandler",
		sections: []string{"docs/order.md#choose-your-setup"},
		run:      orderPresetUnderAddHandler,
		problem:  "out of order",
		want:     allOnce,
	}, {
		name:     "a key under Subscriber",
		sections: []string{"docs/order.md#choose-your-setup"},
		run:      orderPresetUnderSubscriber,
		problem:  "out of order",
		want:     allOnce,
	}})
}

func orderPresetUnderMiddleware(_ *testing.T, s *shop) string {
	return s.dayOnNATS(func(topic string, preset message.Subscriber, h message.NoPublishHandlerFunc) {
		s.router.AddConsumerHandler("billing", topic, preset, h)
	})
}

func orderPresetUnderAddHandler(t *testing.T, s *shop) string {
	return s.dayOnNATS(func(topic string, preset message.Subscriber, h message.NoPublishHandlerFunc) {
		s.skipRetryingMiddlewares()

		_, err := s.ib.AddConsumerHandler(s.router, "billing", topic, preset, h, s.retryOptions()...)
		require.OK(t, err)
	})
}

func orderPresetUnderSubscriber(_ *testing.T, s *shop) string {
	return s.dayOnNATS(func(topic string, preset message.Subscriber, h message.NoPublishHandlerFunc) {
		s.skipRetryingMiddlewares()

		stored := s.subscriber("billing", preset, s.retryOptions()...)
		s.router.AddConsumerHandler("billing", topic, stored, h)
	})
}

// dayOnNATS publishes each order twice through the NATS preset, and checks the order of each account's calls.
func (s *shop) dayOnNATS(add func(topic string, preset message.Subscriber, h message.NoPublishHandlerFunc)) string {
	t := s.t
	t.Helper()

	address := servers.Addr(t, "nats")
	topic := "orders_" + watermill.NewULID()
	key := nats.WithOrderingKey(orderingAccount)

	opts := []nats.SubscriberOption{nats.WithLogger(running.Log(t))}
	if s.follows {
		opts = append(opts, key)
	}

	preset, err := nats.NewDurableSubscriber(address, "billing", opts...)
	running.CloseLater(t, preset, err)

	producer, err := nats.NewDurablePublisher(address, key)
	running.CloseLater(t, producer, err)

	for number := range orders {
		order := newOrder(number)
		order.Metadata.Set("event_id", order.UUID)

		duplicate := order.Copy()
		duplicate.UUID = watermill.NewUUID()
		require.OK(t, producer.Publish(topic, order, duplicate))
	}

	calls := &callsByKey{shop: s, keyOf: orderingAccount}

	s.open()
	add(topic, preset, s.troubled(calls.charge))
	s.run()
	require.Eventually(t, "all orders", func() bool { return len(s.db.Effects(t)) == orders })

	return calls.summary()
}
