package start_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestASecondSubscriptionOfAConsumer(t *testing.T) {
	t.Parallel()

	const name = "second-subscription"

	subscribe := func(t *testing.T, s *service, topic string) error {
		sub, err := s.Inbox.Subscriber("billing", running.NewBroker())
		running.CloseLater(t, sub, err)

		_, err = sub.Subscribe(t.Context(), topic)

		return err
	}

	t.Run("is refused for the same topic", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		require.OK(t, subscribe(t, s, "orders"))
		require.OK(t, subscribe(t, s, "refunds"))
		s.requireRefused(t, subscribe(t, s, "orders"), `consumer "billing"`, name, "give both handlers new consumer names")
	})

	t.Run("may be waived", func(t *testing.T) {
		t.Parallel()

		s := newService(t, inbox.WithoutWarnings(name))
		require.OK(t, subscribe(t, s, "orders"))
		require.OK(t, subscribe(t, s, "orders"))
	})

	t.Run("starts right after the first has been stopped", func(t *testing.T) {
		t.Parallel()

		s, orders := newService(t), running.NewBroker()
		add := func(handler string, from message.Subscriber) *message.Handler {
			sub, err := s.Inbox.Subscriber("billing", from)
			require.OK(t, err)

			added := s.router.AddConsumerHandler(handler, "orders", sub, s.charge)
			added.AddMiddleware(s.Inbox.Middleware)

			return added
		}

		s.router.AddConsumerHandler("metrics", "orders", running.NewBroker(), s.charge) // a router stops with its last handler
		old := add("old", running.NewBroker())
		s.requireStarts(t)

		old.Stop()
		add("new", orders)
		require.OK(t, s.router.RunHandlers(t.Context()))

		orders.DeliverIDs(t, "e1")
		s.AwaitEffects(t, "e1")
	})
}
