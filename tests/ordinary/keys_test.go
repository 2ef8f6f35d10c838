package ordinary_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestMessagesOfAKey(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "nats") {
		return
	}

	for name, usesAddHandler := range map[string]bool{"the middleware": false, "AddHandler": true} {
		compare(t, comparison{
			name: "keep their order although every fourth publish fails, under " + name, engines: anyEngine(),
			run: func(t *testing.T, s *service) { publishByKey(t, s, usesAddHandler) },
			want: outcome{Messages: slices.Concat(
				running.Numbered("0-%d", eventsPerKey), running.Numbered("1-%d", eventsPerKey), running.Numbered("2-%d", eventsPerKey))},
		})
	}
}

const keys, eventsPerKey = 3, 12

func publishByKey(t *testing.T, s *service, usesAddHandler bool) {
	t.Helper()

	var publishes atomic.Int64

	s.keyOf = func(uuid string) string { return uuid[:1] }
	s.pool.SetMaxOpenConns(3)
	s.retry.MaxRetries, s.broker.Check = 100, func(string, *message.Message) error {
		if publishes.Add(1)%4 == 0 {
			return fixture.ErrBrokerDown
		}

		return nil
	}

	address, topic := servers.Addr(t, "nats"), "orders_"+watermill.NewULID()
	byKey := nats.WithOrderingKey(func(msg *message.Message) string { return s.keyOf(msg.UUID) })

	subscriber, err := nats.NewDurableSubscriber(address, "billing", byKey)
	running.CloseLater(t, subscriber, err)

	producer, err := nats.NewDurablePublisher(address)
	running.CloseLater(t, producer, err)

	for n := range keys * eventsPerKey {
		require.OK(t, producer.Publish(topic, message.NewMessage(fmt.Sprint(n%keys, "-", n/keys), nil)))
	}

	if usesAddHandler { // which logs each failed publish, as the router does otherwise
		s.options = append(s.options, inbox.WithLogger(fixture.NewLog()))
	}

	in := s.newInstance(t)
	handle := func(msg *message.Message) error { return in.publish(msg.Context(), msg.UUID) }

	if usesAddHandler && s.mode != plain {
		in.router = running.NewRouter(t)
		_, err = in.inbox.AddConsumerHandler(in.router, "billing", topic, subscriber, handle, inbox.WithBackoff(10*time.Millisecond, 10*time.Millisecond))
		require.OK(t, err)
	} else {
		in.router.AddConsumerHandler("billing", topic, subscriber, handle)
	}

	stop := running.Run(t, in.router)
	require.Eventually(t, "all messages", func() bool { return len(s.broker.UUIDs()) >= keys*eventsPerKey })
	stop()
}
