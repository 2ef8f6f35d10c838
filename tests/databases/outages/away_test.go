package outages_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

// limited are brokers that drop a message after a number of deliveries.
var limited = map[string]func(t *testing.T, topic string) (message.Publisher, message.Subscriber){
	"RabbitMQ": func(t *testing.T, _ string) (message.Publisher, message.Subscriber) {
		t.Helper()

		config := rabbitMQ(t)

		return clients.AMQPPublisher(t, config), clients.AMQPSubscriber(t, config)
	},
	"RabbitMQ prefetching": func(t *testing.T, _ string) (message.Publisher, message.Subscriber) {
		t.Helper()

		config := rabbitMQ(t)
		sub, err := amqp.NewSubscriber(config, nil, amqp.WithPrefetch(256))
		require.OK(t, err)

		return clients.AMQPPublisher(t, config), sub
	},
	"NATS": func(t *testing.T, topic string) (message.Publisher, message.Subscriber) {
		t.Helper()

		config := natsConfig(t, topic)
		sub, err := watermillnats.NewSubscriber(config, watermill.NopLogger{})
		require.OK(t, err)

		return natsPublisher(t, config.URL), sub
	},
	"NATS prefetching": func(t *testing.T, topic string) (message.Publisher, message.Subscriber) {
		t.Helper()

		config := natsConfig(t, topic)
		sub, err := nats.NewSubscriber(config, nil, nats.WithPrefetch(256))
		require.OK(t, err)

		return natsPublisher(t, config.URL), sub
	},
}

// rabbitMQ has quorum queues with the limit that is the default from RabbitMQ 4 on.
func rabbitMQ(t *testing.T) wmamqp.Config {
	t.Helper()

	config := clients.DurableQueue(t)
	config.Queue.Arguments = amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 20}
	config.Marshaler = amqp.Marshaler{}

	return config
}

func natsConfig(t *testing.T, group string) wmnats.SubscriberConfig {
	t.Helper()

	addr := servers.Addr(t, "nats")

	const ackWait = 5 * time.Minute // longer than the outage, or the broker takes back what the inbox holds

	return wmnats.SubscriberConfig{
		URL: addr, NatsOptions: watermillnats.Patiently, QueueGroupPrefix: group, CloseTimeout: 10 * time.Second, AckWaitTimeout: ackWait,
		JetStream: wmnats.JetStreamConfig{
			AutoProvision: true, DurablePrefix: group,
			SubscribeOptions: []natsgo.SubOpt{natsgo.AckExplicit(), natsgo.ManualAck(), natsgo.MaxDeliver(5), natsgo.AckWait(ackWait)},
		},
	}
}

func natsPublisher(t *testing.T, addr string) message.Publisher {
	t.Helper()

	pub, err := watermillnats.NewPublisher(wmnats.PublisherConfig{URL: addr, JetStream: wmnats.JetStreamConfig{AutoProvision: true}}, watermill.NopLogger{})
	running.CloseLater(t, pub, err)

	return pub
}

// Watermill's subscriber for NATS takes a message back after AckWaitTimeout.
func TestMessagesThatTheBrokerTakesBackDuringAnOutageAddNothingToTheLog(t *testing.T) {
	t.Parallel()

	db, _, line := silentDB(t, testdb.PQ)
	s := newService(t, db)

	// The function hides the GoChannel, whose message the inbox would keep as the only copy.
	broker := gochannel.NewGoChannel(gochannel.Config{PreserveContext: true}, nil)
	s.run(t, s.storing(t, running.SubscriberFunc(broker.Subscribe), inbox.WithStoreOnFailure()))

	line.LeadTo("127.0.0.1:1")
	line.Cut()

	ctx, takeBack := context.WithCancelCause(t.Context())
	defer takeBack(nil)

	msg := message.NewMessage("e1", nil)
	msg.SetContext(ctx)
	require.OK(t, broker.Publish(s.topic, msg))
	require.Eventually(t, "the inbox misses its database", func() bool { return s.Log.Count(away) > 0 })
	takeBack(context.DeadlineExceeded)
	require.Eventually(t, "the message has come again", func() bool { return s.Log.Count("Handler returned error") > 2 })
	require.Equal(t, "lines about storing", s.Log.Count("could not store"), 0)
}
