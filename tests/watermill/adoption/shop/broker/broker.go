// Package broker connects the shop to RabbitMQ, Kafka or NATS, with Watermill's own publishers and subscribers.
package broker

import (
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"
)

// Broker is a server of the kind "rabbitmq", "kafka" or "nats". Prefix separates shops that share it.
type Broker struct{ Kind, Address, Prefix string }

// Topic returns the full name of a topic.
func (b Broker) Topic(name string) string { return b.Prefix + "_" + name }

// Publisher returns a publisher that waits for the broker's confirmation.
func (b Broker) Publisher() (message.Publisher, error) {
	switch b.Kind {
	case "rabbitmq":
		config := amqp.NewDurableQueueConfig(b.Address)
		config.Publish.ConfirmDelivery = true

		return amqp.NewPublisher(config, watermill.NopLogger{})
	case "kafka":
		return kafka.NewPublisher(kafka.PublisherConfig{Brokers: []string{b.Address}}, watermill.NopLogger{})
	default:
		return nats.NewPublisher(nats.PublisherConfig{URL: b.Address, NatsOptions: natsOptions}, watermill.NopLogger{})
	}
}

var natsOptions = []natsgo.Option{natsgo.Timeout(time.Minute)}

// Subscriber creates a topic and returns its subscriber. Timeouts are short, so that a killed process is soon replaced.
func (b Broker) Subscriber(name string) (message.Subscriber, error) {
	sub, err := b.newSubscriber(b.Topic(name))
	if err != nil {
		return nil, err
	}

	return sub, sub.SubscribeInitialize(b.Topic(name))
}

type subscriber interface {
	message.Subscriber
	message.SubscribeInitializer
}

func (b Broker) newSubscriber(group string) (subscriber, error) {
	switch b.Kind {
	case "rabbitmq":
		return amqp.NewSubscriber(amqp.NewDurableQueueConfig(b.Address), watermill.NopLogger{})
	case "kafka":
		client := kafka.DefaultSaramaSubscriberConfig()
		client.Consumer.Offsets.Initial = sarama.OffsetOldest
		client.Consumer.Group.Session.Timeout = 6 * time.Second
		client.Consumer.Group.Heartbeat.Interval = time.Second

		return kafka.NewSubscriber(kafka.SubscriberConfig{
			Brokers: []string{b.Address}, ConsumerGroup: group, OverwriteSaramaConfig: client,
			InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1},
		}, watermill.NopLogger{})
	default:
		return nats.NewSubscriber(nats.SubscriberConfig{
			URL: b.Address, NatsOptions: natsOptions, QueueGroupPrefix: group,
			JetStream: nats.JetStreamConfig{
				AutoProvision: true, DurablePrefix: group,
				SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck(), natsgo.AckWait(3 * time.Second), natsgo.MaxAckPending(1)},
			},
		}, watermill.NopLogger{})
	}
}
