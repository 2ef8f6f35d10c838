package readme

import (
	"cmp"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"
	"github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

var brokers = []string{"rabbitmq", "kafka", "nats"}

// client connects to a broker. Each topic has one consumer, which is named after the topic.
type client struct {
	Broker, URL string
	IsPreset    bool // otherwise it is Watermill's own client
	RabbitMQ    rabbitMQSettings
	AckWait     time.Duration // replaces ackWait

	isKeyed bool
}

// rabbitMQSettings change Watermill's own client.
type rabbitMQSettings struct {
	IsQuorum bool
	Prefetch int

	DeadLetters string // if set, NoRequeueOnNack sends nacked messages to this topic
}

// keyed returns a client whose preset subscribers keep each account's order.
func (c client) keyed() client {
	c.isKeyed = true

	return c
}

// ackWait is the ack deadline of Watermill's NATS subscriber. The long outages outlast it.
const ackWait = 10 * time.Second

// preset returns the preset without a prefetch and an ordering key.
func (c client) preset() clients.Preset {
	p := clients.Preset{Broker: c.Broker, URL: c.URL}
	if c.Broker == "kafka" { // see dialOnlyURL
		p.Dialer = wire.Dialer(c.URL)
	}

	return p
}

func (c client) newPublisher() (message.Publisher, error) {
	switch {
	case c.IsPreset:
		p := c.preset()
		p.Key = accountOf

		return p.NewPublisher()
	case c.Broker == "rabbitmq":
		return wmamqp.NewPublisher(c.rabbitMQConfig(), watermill.NopLogger{})
	case c.Broker == "kafka":
		config := wmkafka.DefaultSaramaSyncPublisherConfig()
		c.dialOnlyURL(config)

		byAccount := wmkafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) {
			return cmp.Or(accountOf(msg), msg.UUID), nil
		})

		return wmkafka.NewPublisher(wmkafka.PublisherConfig{
			Brokers: []string{c.URL}, Marshaler: byAccount, OverwriteSaramaConfig: config,
		}, nil)
	default:
		return wmnats.NewPublisher(wmnats.PublisherConfig{URL: c.URL, NatsOptions: watermillnats.Patiently}, nil)
	}
}

func (c client) newSubscriber(topic string) (message.Subscriber, error) {
	switch {
	case c.IsPreset:
		p := c.preset()
		if c.isKeyed && c.Broker != "kafka" { // where the publisher's key selects a partition
			p.Key = accountOf
		} else {
			p.Prefetch = 16
		}

		return p.NewSubscriber(topic)
	case c.Broker == "rabbitmq":
		return wmamqp.NewSubscriber(c.rabbitMQConfig(), watermill.NopLogger{})
	case c.Broker == "kafka":
		config := wmkafka.DefaultSaramaSubscriberConfig()
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
		c.dialOnlyURL(config)

		return wmkafka.NewSubscriber(wmkafka.SubscriberConfig{
			Brokers: []string{c.URL}, ConsumerGroup: topic, OverwriteSaramaConfig: config,
		}, nil)
	default:
		return watermillnats.NewSubscriber(wmnats.SubscriberConfig{
			URL: c.URL, QueueGroupPrefix: topic, AckWaitTimeout: cmp.Or(c.AckWait, ackWait),
			JetStream: wmnats.JetStreamConfig{DurablePrefix: topic, SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck()}},
		}, watermill.NopLogger{})
	}
}

// provision creates a topic's durable for Watermill's NATS subscriber, which would delete its own durable in a shutdown.
func (c client) provision(t *testing.T, topic string) {
	t.Helper()

	if c.Broker != "nats" || c.IsPreset {
		return
	}

	_, js := clients.NATS(t, c.URL)

	_, err := js.AddStream(&natsgo.StreamConfig{Name: topic})
	require.OK(t, err)

	_, err = js.AddConsumer(topic, &natsgo.ConsumerConfig{
		Durable: topic, DeliverGroup: topic, DeliverSubject: natsgo.NewInbox(),
		AckPolicy: natsgo.AckExplicitPolicy, AckWait: cmp.Or(c.AckWait, ackWait), MaxAckPending: 16,
	})
	require.OK(t, err)
}

func (c client) rabbitMQConfig() wmamqp.Config {
	config := wmamqp.NewDurablePubSubConfig(c.URL, wmamqp.GenerateQueueNameTopicName)
	config.Publish.ConfirmDelivery = true
	config.Consume.Qos.PrefetchCount = max(1, c.RabbitMQ.Prefetch)

	if c.RabbitMQ.IsQuorum {
		config.Marshaler = amqp.Marshaler{}
		config.Queue.Arguments = amqp091.Table{"x-queue-type": "quorum"}
	}

	if c.RabbitMQ.DeadLetters != "" {
		config.Consume.NoRequeueOnNack = true
		config.Queue.Arguments = amqp091.Table{"x-dead-letter-exchange": c.RabbitMQ.DeadLetters}
	}

	return config
}

// dialOnlyURL keeps a Kafka client on its wire. Otherwise it would connect to the address that the broker advertises.
func (c client) dialOnlyURL(config *sarama.Config) {
	config.Net.Proxy.Enable = true
	config.Net.Proxy.Dialer = wire.Dialer(c.URL)
}
