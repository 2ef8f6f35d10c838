package foreign_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func openRabbitMQ(t *testing.T) *topic {
	t.Helper()

	return rabbitMQTopic(t, clients.DurableQueue(t))
}

// rabbitMQTopic declares the queue of a new topic, as configured.
func rabbitMQTopic(t *testing.T, config wmamqp.Config) *topic {
	t.Helper()

	config.Marshaler = amqp.Marshaler{}

	name := clients.NewName()
	on := &topic{
		name: name,
		send: func(t *testing.T, messages ...foreign) {
			t.Helper()

			for _, m := range messages {
				headers := make(amqp091.Table)
				for key, value := range m.headers {
					headers[key] = value
				}

				publishAMQP(t, name, amqp091.Publishing{MessageId: m.id, Headers: headers, Body: []byte(m.body)})
			}
		},
		publisher: func(log watermill.LoggerAdapter) (message.Publisher, error) {
			return wmamqp.NewPublisher(config, log)
		},
		subscriber: func(_ string, log watermill.LoggerAdapter) (message.Subscriber, error) {
			return wmamqp.NewSubscriber(config, log)
		},
		// These are the spellings of AMQP 1.0. RabbitMQ turns its properties into headers for consumers that use AMQP
		// 0-9-1.
		spellings: []string{"cloudEvents:", "cloudEvents_"},
		odd:       message.Metadata{"odd \x00\xff:\r\n": "\x00\xff\r\n", "empty": "", "": "no name"},
	}

	require.OK(t, clients.AMQPSubscriber(t, config).SubscribeInitialize(name))

	return on
}

// publishAMQP publishes a message to a queue, and waits for the broker's confirmation.
func publishAMQP(t *testing.T, queue string, p amqp091.Publishing) {
	t.Helper()

	_, ch := clients.AMQP(t, servers.Addr(t, "rabbitmq"))
	require.OK(t, ch.Confirm(false))

	confirmation, err := ch.PublishWithDeferredConfirmWithContext(context.Background(), "", queue, true, false, p)
	require.OK(t, err)
	require.Equal(t, "confirmed", confirmation.Wait(), true)
}
