package start_test

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func amqpPublisher(t *testing.T, publish func(*amqp.PublishConfig)) *amqp.Publisher {
	t.Helper()

	config := amqp.NewDurableQueueConfig(servers.Addr(t, "rabbitmq"))
	publish(&config.Publish)

	return clients.AMQPPublisher(t, config)
}

func TestTheConfirmationsOfWatermillAMQP(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "rabbitmq") {
		return
	}

	const name, fix = "unconfirmed-publisher", "set Publish.ConfirmDelivery to true"

	byDefault := func(*amqp.PublishConfig) {}
	addInvoicing := func(s *service, pub message.Publisher) {
		s.router.AddHandler("billing", "orders", running.NewBroker(), "invoices", pub, message.PassthroughHandler).
			AddMiddleware(s.Inbox.Middleware)
	}

	for description, publish := range map[string]func(*amqp.PublishConfig){
		"the default":   byDefault,
		"Transactional": func(c *amqp.PublishConfig) { c.Transactional = true }, // its commit hides a failed publish
	} {
		t.Run(description, func(t *testing.T) {
			t.Parallel()

			pub := amqpPublisher(t, publish)

			s := newService(t)
			_, err := s.Inbox.Publisher("events", pub)
			s.requireRefused(t, err, `publisher "events"`, name, fix)

			s = newService(t)
			_, err = s.Inbox.AddHandler(s.router, "billing", "orders", running.NewBroker(), "invoices", pub, message.PassthroughHandler)
			s.requireRefused(t, err, `handler "billing"`, name, fix)

			s = newService(t)
			s.router.AddPublisherDecorators(func(pub message.Publisher) (message.Publisher, error) {
				return struct{ message.Publisher }{pub}, nil
			})
			addInvoicing(s, pub)
			s.requireRefused(t, s.start(t), `handler "billing"`, name, fix)
		})
	}

	t.Run("behind Watermill's decorator", func(t *testing.T) {
		t.Parallel()

		pub, err := delay.NewPublisher(amqpPublisher(t, byDefault), delay.PublisherConfig{AllowNoDelay: true})
		require.OK(t, err)

		s := newService(t)
		_, err = s.Inbox.Publisher("events", pub)
		s.requireRefused(t, err, `publisher "events"`, name, fix)
	})

	t.Run("behind a service's wrappers", func(t *testing.T) {
		t.Parallel()

		type traced struct{ message.Publisher }

		type measured struct{ *amqp.Publisher }

		s := newService(t)
		addInvoicing(s, &traced{measured{amqpPublisher(t, byDefault)}})
		s.requireRefused(t, s.start(t), `handler "billing"`, name, fix)
	})

	for description, opt := range map[string]inbox.Option{
		"a waiver":            inbox.WithoutWarnings(name),
		"an excluded handler": inbox.WithoutHandlers("billing"),
		"an outbox":           inbox.WithOutbox(func(*sql.Tx) (message.Publisher, error) { return running.NewPubSub(t), nil }),
	} {
		t.Run(description+" starts", func(t *testing.T) {
			t.Parallel()

			s := newService(t, opt)
			addInvoicing(s, amqpPublisher(t, byDefault))
			s.requireStarts(t)
		})
	}

	t.Run("with ConfirmDelivery, a full queue is an error", func(t *testing.T) {
		t.Parallel()

		topic := watermill.NewShortUUID()
		config := amqp.NewDurableQueueConfig(servers.Addr(t, "rabbitmq"))
		config.Queue.Arguments = map[string]any{"x-max-length": 0, "x-overflow": "reject-publish", "x-expires": 60_000}

		require.OK(t, clients.AMQPSubscriber(t, config).SubscribeInitialize(topic))

		events, err := newService(t).Inbox.Publisher("events", amqpPublisher(t, func(c *amqp.PublishConfig) { c.ConfirmDelivery = true }))
		require.OK(t, err)
		require.ErrorNames(t, events.Publish(topic, message.NewMessage("invoice", nil)), "not confirmed")
	})
}
