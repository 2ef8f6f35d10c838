package managed_test

import (
	"errors"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// The test checks the section "RabbitMQ" of docs/brokers.md.
func TestARabbitMQPoisonTopicNeedsAQueue(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	config := wmamqp.NewDurablePubSubConfig(r.url, wmamqp.GenerateQueueNameTopicNameWithSuffix("billing"))
	config.Publish.ConfirmDelivery = true

	pub, err := wmamqp.NewPublisher(config, r.log)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, pub.Close()) })

	sub, err := wmamqp.NewSubscriber(config, r.log)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, sub.Close()) })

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
	requireNext(t, subscribe(t, sub, r.topic), "kept")
}
