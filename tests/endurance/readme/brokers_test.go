package readme

import (
	"cmp"
	"net"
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
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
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

// patientNATS lets a preset connect on a busy machine, where the client's 2 s can pass before the process runs again.
var patientNATS = nats.WithClientConfig(func(o *natsgo.Options) { o.Timeout = require.Patience })

// ackWait is the ack deadline of Watermill's NATS subscriber. The long outages outlast it.
const ackWait = 10 * time.Second

func (c client) newPublisher() (message.Publisher, error) {
	switch {
	case c.Broker == "rabbitmq" && c.IsPreset:
		return amqp.NewDurablePublisher(c.URL)
	case c.Broker == "rabbitmq":
		return wmamqp.NewPublisher(c.rabbitMQConfig(), watermill.NopLogger{})
	case c.Broker == "kafka" && c.IsPreset:
		return kafka.NewDurablePublisher(c.URL, kafka.WithClientConfig(c.dialOnlyURL), kafka.WithOrderingKey(accountOf))
	case c.Broker == "kafka":
		config := wmkafka.DefaultSaramaSyncPublisherConfig()
		c.dialOnlyURL(config)

		byAccount := wmkafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) {
			return cmp.Or(accountOf(msg), msg.UUID), nil
		})

		return wmkafka.NewPublisher(wmkafka.PublisherConfig{
			Brokers: []string{c.URL}, Marshaler: byAccount, OverwriteSaramaConfig: config,
		}, nil)
	case c.IsPreset:
		return nats.NewDurablePublisher(c.URL, patientNATS)
	default:
		return wmnats.NewPublisher(wmnats.PublisherConfig{URL: c.URL, NatsOptions: watermillnats.Patiently}, nil)
	}
}

func (c client) newSubscriber(topic string) (message.Subscriber, error) {
	switch {
	case c.Broker == "rabbitmq" && c.IsPreset && c.isKeyed:
		return amqp.NewDurableSubscriber(c.URL, topic, amqp.WithOrderingKey(accountOf))
	case c.Broker == "rabbitmq" && c.IsPreset:
		return amqp.NewDurableSubscriber(c.URL, topic, amqp.WithPrefetch(16))
	case c.Broker == "rabbitmq":
		return wmamqp.NewSubscriber(c.rabbitMQConfig(), watermill.NopLogger{})
	case c.Broker == "kafka" && c.IsPreset:
		return kafka.NewDurableSubscriber(c.URL, topic, kafka.WithClientConfig(c.dialOnlyURL), kafka.WithPrefetch(16))
	case c.Broker == "kafka":
		config := wmkafka.DefaultSaramaSubscriberConfig()
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
		c.dialOnlyURL(config)

		return wmkafka.NewSubscriber(wmkafka.SubscriberConfig{
			Brokers: []string{c.URL}, ConsumerGroup: topic, OverwriteSaramaConfig: config,
		}, nil)
	case c.IsPreset && c.isKeyed:
		return nats.NewDurableSubscriber(c.URL, topic, patientNATS, nats.WithOrderingKey(accountOf))
	case c.IsPreset:
		return nats.NewDurableSubscriber(c.URL, topic, patientNATS, nats.WithPrefetch(16))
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

	conn, err := natsgo.Connect(c.URL, watermillnats.Patiently...)
	require.OK(t, err)

	defer conn.Close()

	js, err := conn.JetStream(natsgo.MaxWait(require.Patience))
	require.OK(t, err)

	_, err = js.AddStream(&natsgo.StreamConfig{Name: topic})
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
	config.Net.Proxy.Dialer = c
}

func (c client) Dial(network, _ string) (net.Conn, error) { return net.Dial(network, c.URL) }
