package start_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// tests/brokers/cancellations shows for each subscriber that such a redelivery comes.
func TestTheRedeliveriesOfWatermillNATS(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "nats") {
		return
	}

	redelivers := func(options ...natsgo.SubOpt) bool {
		return inspect.Redelivers(natsSubscriber(t, nats.JetStreamConfig{SubscribeOptions: options}))
	}

	require.Equal(t, "ManualAck", redelivers(natsgo.ManualAck()), true)
	require.Equal(t, "the default", redelivers(), false)
	require.Equal(t, "core NATS", inspect.Redelivers(natsSubscriber(t, nats.JetStreamConfig{Disabled: true})), false)

	for name, option := range map[string]natsgo.SubOpt{
		"AckAll": natsgo.AckAll(), "AckNone": natsgo.AckNone(), "OrderedConsumer": natsgo.OrderedConsumer(),
		"MaxDeliver": natsgo.MaxDeliver(5), "DeliverNew": natsgo.DeliverNew(), "a wrapped option": wrappedOption{natsgo.AckNone()},
	} {
		require.Equal(t, name, redelivers(natsgo.ManualAck(), option), false)
	}
}

func TestTheRedeliveriesOfWatermillAMQP(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "rabbitmq") {
		return
	}

	for name, change := range map[string]func(*amqp.Config){
		"the default":     func(*amqp.Config) {},
		"NoRequeueOnNack": func(c *amqp.Config) { c.Consume.NoRequeueOnNack = true },
		"AutoDelete":      func(c *amqp.Config) { c.Queue.AutoDelete = true },
		"Exclusive":       func(c *amqp.Config) { c.Queue.Exclusive = true },
	} {
		config := amqp.NewDurableQueueConfig(servers.Addr(t, "rabbitmq"))
		change(&config)

		sub, err := amqp.NewSubscriber(config, watermill.NopLogger{})
		running.CloseLater(t, sub, err)
		require.Equal(t, name, inspect.Redelivers(sub), name == "the default")
	}
}
