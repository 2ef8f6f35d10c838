package middlewares_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// cycle sends failed orders to a poison queue, from which a requeuer on this router publishes them again.
func (s *station) cycle(t testing.TB, requeueOn *message.Router) (poisonQueue message.HandlerMiddleware) {
	t.Helper()

	// Publish must not wait for acks, because here that would be a deadlock.
	s.pubsub = gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	graveyard := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})

	_, err := requeuer.NewRequeuer(requeuer.Config{
		Subscriber:     graveyard,
		SubscribeTopic: poison,
		Publisher:      s.pubsub,
		GeneratePublishTopic: func(p requeuer.GeneratePublishTopicParams) (string, error) {
			return p.Message.Metadata.Get(middleware.PoisonedTopicKey), nil
		},
		Router: requeueOn,
	}, watermill.NopLogger{})
	require.OK(t, err)

	poisonQueue, err = middleware.PoisonQueue(graveyard, poison)
	require.OK(t, err)

	return poisonQueue
}

func TestRequeuer(t *testing.T) {
	t.Parallel()

	// Wolverine 1593
	t.Run("on a router without the inbox brings an event back as often as it fails", func(t *testing.T) {
		t.Parallel()

		s, other := newStation(t), running.NewRouter(t)
		w := s.failing(2)
		poisonQueue := s.cycle(t, other)

		s.AddMiddleware(poisonQueue, s.ib.Middleware)
		s.start(t, w)
		running.Run(t, other)

		require.OK(t, s.pubsub.Publish(orders, newOrder("e1")))
		require.Eventually(t, "the third run is committed", func() bool { return s.db.Effects(t)["e1"] > 0 })
		w.requireRuns(t, 3)
		s.db.RequireOnce(t, "e1")
		s.requireRecorded(t, 1)
	})

	t.Run("on the same router works when the inbox is on the handlers only", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		w := s.failing(2)
		poisonQueue := s.cycle(t, s.Router)

		s.start(t, w, poisonQueue, s.ib.Middleware)

		require.OK(t, s.pubsub.Publish(orders, newOrder("e1")))
		require.Eventually(t, "the third run is committed", func() bool { return s.db.Effects(t)["e1"] > 0 })
		s.db.RequireOnce(t, "e1")
		s.requireRecorded(t, 1)
	})

	t.Run("behind a router's inbox is passed through", func(t *testing.T) {
		t.Parallel()

		logger := fixture.NewLog()
		s := newStation(t, inbox.WithLogger(logger))
		w := s.failing(3)

		s.AddMiddleware(s.cycle(t, s.Router), s.ib.Middleware)
		s.start(t, w)

		require.OK(t, s.pubsub.Publish(orders, newOrder("e1")))
		require.Eventually(t, "the fourth run is committed", func() bool { return s.db.Effects(t)["e1"] > 0 })
		w.requireRuns(t, 4)
		s.db.RequireOnce(t, "e1")
		s.requireRecorded(t, 1)
		logger.RequireWarnings(t)
	})

	t.Run("passes each delayed copy of an event", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		s.AddMiddleware(s.ib.Middleware)

		_, err := requeuer.NewRequeuer(requeuer.Config{
			Subscriber: s.pubsub, SubscribeTopic: "later", Publisher: s.pubsub, Router: s.Router,
			GeneratePublishTopic: func(requeuer.GeneratePublishTopicParams) (string, error) { return orders, nil },
		}, watermill.NopLogger{})
		require.OK(t, err)

		requeued := running.Collect(t, s.pubsub, orders)
		s.run(t)

		for _, wait := range []time.Duration{time.Second, time.Minute} {
			later := newOrder("e1")
			delay.Message(later, delay.For(wait))
			running.Publish(t, s.pubsub, "later", later)
		}

		require.Equal(t, "requeued copies", len(requeued()), 2)
	})

	t.Run("is not confused with a service's handler of the same name", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		calls := 0

		s.AddMiddleware(s.ib.Middleware)
		s.AddConsumerHandler("requeuer", orders, s.pubsub, func(*message.Message) error {
			calls++

			return nil
		})
		s.run(t)

		require.OK(t, s.pubsub.Publish(orders, newOrder("e1"), newOrder("e1")))
		require.Equal(t, "calls", calls, 1)
	})
}
