package prefetch_test

import (
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// failRepeatedly nacks the first message several times, and fails the test if another message overtakes it.
func failRepeatedly(t *testing.T, messages <-chan *message.Message, id string, times int) {
	t.Helper()

	for attempt := range times {
		msg := require.Await(t, "the failing message", messages)
		require.Equal(t, "its payload", string(msg.Payload), id)
		require.Equal(t, "marked as redelivered", wmamqp.IsMessageRedelivered(msg), attempt > 0)
		clear(msg.Payload) // must not reach the next attempt
		msg.Nack()
	}
}

func TestAFailingMessageStaysFirstWhenAnotherConsumerTakesOver(t *testing.T) {
	t.Parallel()

	byKey := amqp.WithOrderingKey(keyOf)

	for name, test := range map[string]struct {
		queue amqp091.Table
		order amqp.SubscriberOption
		crash bool
	}{
		"classic queue":                   {amqp091.Table{}, byKey, false},
		"quorum queue":                    {amqp091.Table{"x-queue-type": "quorum"}, byKey, false},
		"quorum queue with a limit":       {amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 1000}, byKey, false},
		"quorum queue, lost connection":   {amqp091.Table{"x-queue-type": "quorum"}, byKey, true},
		"quorum queue, a prefetch of one": {amqp091.Table{"x-queue-type": "quorum"}, amqp.WithPrefetch(1), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			test.queue["x-single-active-consumer"] = true
			r, config, _ := rabbitMQQueue(t, test.queue)

			g, gated := newGate(t, hostOf(r.addr)), config
			gated.Connection.AmqpURI = "amqp://guest:guest@" + g.addr() + "/"

			broken, failing := r.subscribeAMQP(t, gated, test.order)
			_, next := r.subscribeAMQP(t, config, test.order)
			all := ids("m", 50)
			r.publish(all...)
			failRepeatedly(t, failing, all[0], 3)

			if test.crash {
				g.set(true)
			} else {
				require.OK(t, broken.Close())
			}

			clients.RequireNext(t, next, all...)
		})
	}
}

func TestRabbitMQPresetKeepsTheOrderAcrossInstances(t *testing.T) {
	t.Parallel()

	p := directPreset(t, "rabbitmq")
	p.Key = keyOf

	broken := p.subscriber(t, "billing")
	failing, next := messagesOf(t, broken, p.topic), messagesOf(t, p.subscriber(t, "billing"), p.topic)
	all := ids("m", 5)

	require.OK(t, p.Publisher(t).Publish(p.topic, keyedMessages(all...)...))
	failRepeatedly(t, failing, all[0], 3)
	require.OK(t, broken.Close())
	clients.RequireNext(t, next, all...)
}

func TestTheDeliveryLimitAlsoHoldsForOrderedMessages(t *testing.T) {
	t.Parallel()

	const limit = 3

	r, config, dead := rabbitMQQueue(t, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": limit})
	_, messages := r.subscribeAMQP(t, config, amqp.WithOrderingKey(keyOf))
	all := ids("m", 5)
	r.publish(all...)

	failRepeatedly(t, messages, all[0], limit+1)
	clients.RequireNext(t, messages, all[1:]...)
	require.Eventually(t, "it is a dead letter", func() bool { return dead() == 1 })
}
