// Package broker connects the shop to RabbitMQ, Kafka or NATS, with Watermill's own publishers and subscribers.
package broker

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"
)

// Broker is a server on which the messages of an account stay in order.
type Broker struct {
	Kind    string // "rabbitmq", "kafka" or "nats"
	Address string
	Prefix  string        // separates the shops that share the server
	AckWait time.Duration // after which NATS redelivers
	StallAt string        // if set, publishing a payload with this text prints "stalled" and never returns
}

// Topic returns the full name of a topic.
func (b Broker) Topic(name string) string { return b.Prefix + "_" + name }

// Publisher returns a publisher that takes the short names of topics, and waits for the broker's confirmation.
func (b Broker) Publisher() (message.Publisher, error) {
	pub, err := b.newPublisher()

	return publisher{pub, b}, err
}

type publisher struct {
	message.Publisher
	broker Broker
}

func (p publisher) Publish(topic string, messages ...*message.Message) error {
	if p.broker.StallAt != "" && bytes.Contains(messages[0].Payload, []byte(p.broker.StallAt)) {
		fmt.Println("stalled")
		select {}
	}

	return p.Publisher.Publish(p.broker.Topic(topic), messages...)
}

func (b Broker) newPublisher() (message.Publisher, error) {
	switch b.Kind {
	case "rabbitmq":
		config := amqp.NewDurableQueueConfig(b.Address)
		config.Publish.ConfirmDelivery = true

		return amqp.NewPublisher(config, watermill.NopLogger{})
	case "kafka":
		return kafka.NewPublisher(kafka.PublisherConfig{Brokers: []string{b.Address}, Marshaler: byAccount}, watermill.NopLogger{})
	default:
		return nats.NewPublisher(nats.PublisherConfig{URL: b.Address, NatsOptions: natsOptions}, watermill.NopLogger{})
	}
}

var (
	natsOptions = []natsgo.Option{natsgo.Timeout(time.Minute)}

	byAccount = kafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) {
		var payload struct{ Account string }

		err := json.Unmarshal(msg.Payload, &payload)

		return payload.Account, err
	})
)

// Subscriber creates a topic and returns its subscriber.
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
		client.Version = sarama.V2_8_0_0
		client.Consumer.Offsets.Initial = sarama.OffsetOldest
		client.Consumer.Group.InstanceId = group // a restarted shop replaces the killed member at once

		return kafka.NewSubscriber(kafka.SubscriberConfig{
			Brokers: []string{b.Address}, ConsumerGroup: group, OverwriteSaramaConfig: client, Unmarshaler: byAccount,
			InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: 2, ReplicationFactor: 1},
		}, watermill.NopLogger{})
	default:
		return nats.NewSubscriber(nats.SubscriberConfig{
			URL: b.Address, NatsOptions: natsOptions, QueueGroupPrefix: group,
			JetStream: nats.JetStreamConfig{
				AutoProvision: true, DurablePrefix: group,
				SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck(), natsgo.AckWait(b.AckWait), natsgo.MaxAckPending(1)},
			},
		}, watermill.NopLogger{})
	}
}
