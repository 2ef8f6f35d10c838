package prefetch_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func suiteOnRabbitMQ(t *testing.T, ordered bool, opts ...amqp.SubscriberOption) {
	t.Helper()

	uri := servers.Addr(t, "rabbitmq")

	grouped := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		t.Helper()

		pub, err := wmamqp.NewPublisher(wmamqp.NewDurablePubSubConfig(uri, nil), watermill.NopLogger{})
		require.OK(t, err)

		sub, err := amqp.NewSubscriber(
			wmamqp.NewDurablePubSubConfig(uri, wmamqp.GenerateQueueNameTopicNameWithSuffix(group)), watermill.NopLogger{}, opts...)
		require.OK(t, err)

		return pub, closing(t, pub, sub)
	}

	tests.TestPubSub(t, tests.Features{
		ConsumerGroups:                      true,
		GuaranteedOrder:                     ordered,
		GuaranteedOrderWithSingleSubscriber: ordered,
		Persistent:                          true,
		ForceShort:                          short,
	}, inGroup(grouped), grouped)
}

func TestUniversalSuiteOnRabbitMQ(t *testing.T) {
	t.Parallel()

	t.Run("one at a time", func(t *testing.T) {
		t.Parallel()
		suiteOnRabbitMQ(t, true, amqp.WithPrefetch(1))
	})

	if !running.All() { // each of these ways is tested with one broker
		return
	}

	t.Run("without order", func(t *testing.T) {
		t.Parallel()
		suiteOnRabbitMQ(t, false)
	})
	t.Run("in the order of a key", func(t *testing.T) {
		t.Parallel()
		suiteOnRabbitMQ(t, true, amqp.WithOrderingKey(byPayload))
	})
}
