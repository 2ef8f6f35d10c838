package managed_test

import (
	"errors"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// The test checks the section "RabbitMQ" of docs/rabbitmq.md.
func TestARabbitMQPoisonTopicNeedsAQueue(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	config := wmamqp.NewDurablePubSubConfig(r.url, wmamqp.GenerateQueueNameTopicNameWithSuffix("billing"))
	config.Publish.ConfirmDelivery = true

	pub, sub := clients.AMQPPublisher(t, config), clients.AMQPSubscriber(t, config)

	fail := func(*message.Message) ([]*message.Message, error) { return nil, errors.New("a bad event") }
	poison := func(publisher message.Publisher, id string) error {
		poisonQueue, err := middleware.PoisonQueue(publisher, r.topic)
		require.OK(t, err)

		_, err = poisonQueue(fail)(message.NewMessage(id, nil))

		return err
	}

	require.OK(t, poison(pub, "dropped"))
	require.ErrorIs(t, poison(r.publisher(r.url), "refused"), amqp.ErrNoQueue)

	require.OK(t, sub.SubscribeInitialize(r.topic))
	require.OK(t, poison(pub, "kept"))
	clients.RequireNext(t, clients.Subscribe(t, sub, r.topic), "kept")
}

// The test follows the advice on watermill-amqp in docs/rabbitmq.md.
func TestAFixedQueueNameNeedsASecondSubscriberForThePoisonTopic(t *testing.T) {
	t.Parallel()

	for name, follows := range map[string]bool{"the handler's subscriber": false, "a second subscriber": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r, poisonTopic := sharedRabbit(t), clients.NewName()
			pub, sub := r.withFixedQueue(r.queue)

			initializer := sub
			if follows {
				_, initializer = r.withFixedQueue(r.queue + "_poison")
			}

			require.OK(t, initializer.SubscribeInitialize(poisonTopic))

			orders := clients.Subscribe(t, sub, r.topic)
			require.OK(t, pub.Publish(r.topic, message.NewMessage("bad", nil)))

			poisonQueue, err := middleware.PoisonQueue(pub, poisonTopic)
			require.OK(t, err)

			fail := func(*message.Message) ([]*message.Message, error) { return nil, errors.New("a bad event") }
			bad := require.Await(t, "the bad event", orders)
			_, err = poisonQueue(fail)(bad)
			require.OK(t, err)
			bad.Ack()

			// The server has confirmed the poisoned message, so in a shared queue it precedes this event.
			require.OK(t, pub.Publish(r.topic, message.NewMessage("good", nil)))

			if follows {
				clients.RequireNext(t, clients.Subscribe(t, initializer, poisonTopic), "bad")
			} else {
				clients.RequireNext(t, orders, "bad")
			}

			clients.RequireNext(t, orders, "good")
		})
	}
}

// withFixedQueue returns Watermill's publisher and subscriber, with one queue name for all topics.
func (r *rabbit) withFixedQueue(queue string) (*wmamqp.Publisher, *wmamqp.Subscriber) {
	r.t.Helper()

	config := wmamqp.NewDurablePubSubConfig(r.url, wmamqp.GenerateQueueNameConstant(queue))
	config.Publish.ConfirmDelivery = true

	return clients.AMQPPublisher(r.t, config), clients.AMQPSubscriber(r.t, config)
}
