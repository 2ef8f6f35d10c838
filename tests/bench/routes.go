package main

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
)

// brokerRoute says how to create topics and subscribers on a broker, with a certain width.
type brokerRoute struct {
	broker, addr string
	width        int // partitions on Kafka, subscriptions on other brokers

	publisher   message.Publisher
	initialize  func(topic string) error
	plain       func(topic string) (message.Subscriber, error)
	prefetching func(topic string) (message.Subscriber, error)

	withPrefetch func(n int) opener // the subscriber of brokers/ with only that option, or without options for 0
}

func (r *brokerRoute) String() string {
	name := map[string]string{"kafka": "Kafka", "rabbitmq": "RabbitMQ", "nats": "NATS"}[r.broker]
	unit := "subscription"

	if r.broker == "kafka" {
		unit = "partition"
	}

	if r.width > 1 {
		unit += "s"
	}

	return fmt.Sprintf("%s, %d %s", name, r.width, unit)
}

// prefetch is how many messages a prefetching subscriber has in flight.
const prefetch = 1024

var topics atomic.Int64

func newRoute(broker, addr string, width int) (*brokerRoute, error) {
	switch broker {
	case "kafka":
		return kafkaRoute(addr, width)
	case "rabbitmq":
		return rabbitMQRoute(addr, width)
	default:
		return natsRoute(addr, width)
	}
}

func kafkaRoute(addr string, partitions int) (r *brokerRoute, err error) {
	r = &brokerRoute{broker: "kafka", addr: addr, width: partitions}
	config := func(topic string) wmkafka.SubscriberConfig {
		consumer := wmkafka.DefaultSaramaSubscriberConfig()
		consumer.Consumer.Offsets.Initial = sarama.OffsetOldest

		return wmkafka.SubscriberConfig{
			Brokers: []string{addr}, ConsumerGroup: topic, Unmarshaler: wmkafka.DefaultMarshaler{}, OverwriteSaramaConfig: consumer,
			InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: int32(partitions), ReplicationFactor: 1},
		}
	}
	r.plain = func(topic string) (message.Subscriber, error) {
		return wmkafka.NewSubscriber(config(topic), watermill.NopLogger{})
	}
	r.prefetching = func(topic string) (message.Subscriber, error) {
		return kafka.NewSubscriber(config(topic), watermill.NopLogger{}, kafka.WithPrefetch(prefetch), kafka.WithOrderingKey(unordered))
	}
	r.withPrefetch = func(n int) opener {
		return func(topic string) (message.Subscriber, error) {
			return kafka.NewSubscriber(config(topic), watermill.NopLogger{}, prefetchOption(kafka.WithPrefetch, n)...)
		}
	}
	r.initialize = func(topic string) error {
		sub, err := wmkafka.NewSubscriber(config(topic), watermill.NopLogger{})
		if err != nil {
			return err
		}

		return firstOf(sub.SubscribeInitialize(topic), sub.Close())
	}

	producer := wmkafka.DefaultSaramaSyncPublisherConfig()
	producer.Producer.Retry.Max = 100 // 10 s, because a busy broker takes long to elect leaders for a new topic
	r.publisher, err = wmkafka.NewPublisher(wmkafka.PublisherConfig{
		Brokers: []string{addr}, Marshaler: wmkafka.DefaultMarshaler{}, OverwriteSaramaConfig: producer,
	}, watermill.NopLogger{})

	return r, err
}

func rabbitMQRoute(addr string, subscriptions int) (r *brokerRoute, err error) {
	r = &brokerRoute{broker: "rabbitmq", addr: addr, width: subscriptions}
	config := wmamqp.NewDurableQueueConfig(addr)
	r.plain = func(string) (message.Subscriber, error) { return wmamqp.NewSubscriber(config, watermill.NopLogger{}) }
	r.prefetching = func(string) (message.Subscriber, error) {
		return amqp.NewSubscriber(config, watermill.NopLogger{}, amqp.WithPrefetch(prefetch/subscriptions), amqp.WithOrderingKey(unordered))
	}
	r.withPrefetch = func(n int) opener {
		return func(string) (message.Subscriber, error) {
			return amqp.NewSubscriber(config, watermill.NopLogger{}, prefetchOption(amqp.WithPrefetch, n)...)
		}
	}
	r.initialize = func(topic string) error {
		sub, err := wmamqp.NewSubscriber(config, watermill.NopLogger{})
		if err != nil {
			return err
		}

		return firstOf(sub.SubscribeInitialize(topic), sub.Close())
	}

	publishing := config
	publishing.Publish.ConfirmDelivery = true
	publishing.Publish.ChannelPoolSize = publishers
	r.publisher, err = wmamqp.NewPublisher(publishing, watermill.NopLogger{})

	return r, err
}

func natsRoute(addr string, subscriptions int) (r *brokerRoute, err error) {
	r = &brokerRoute{broker: "nats", addr: addr, width: subscriptions}
	config := func(topic string, pending int) wmnats.SubscriberConfig {
		return wmnats.SubscriberConfig{
			URL: addr, QueueGroupPrefix: topic, SubscribersCount: subscriptions, CloseTimeout: 5 * time.Second,
			JetStream: wmnats.JetStreamConfig{AutoProvision: true, DurablePrefix: topic, SubscribeOptions: []natsgo.SubOpt{
				natsgo.DeliverAll(), natsgo.AckExplicit(), natsgo.ManualAck(), natsgo.MaxAckPending(pending),
			}},
		}
	}
	r.plain = func(topic string) (message.Subscriber, error) {
		// With more, the first subscription would receive the whole backlog before the others exist.
		return wmnats.NewSubscriber(config(topic, 4*subscriptions), watermill.NopLogger{})
	}
	r.prefetching = func(topic string) (message.Subscriber, error) {
		return nats.NewSubscriber(config(topic, 2*prefetch), watermill.NopLogger{},
			nats.WithPrefetch(prefetch), nats.WithOrderingKey(unordered))
	}
	r.withPrefetch = func(n int) opener {
		return func(topic string) (message.Subscriber, error) {
			return nats.NewSubscriber(config(topic, prefetch), watermill.NopLogger{}, prefetchOption(nats.WithPrefetch, n)...)
		}
	}
	r.initialize = func(topic string) error {
		sub, err := wmnats.NewSubscriber(config(topic, prefetch), watermill.NopLogger{})
		if err != nil {
			return err
		}

		return firstOf(sub.SubscribeInitialize(topic), sub.Close())
	}
	r.publisher, err = wmnats.NewPublisher(wmnats.PublisherConfig{URL: addr, JetStream: config("", prefetch).JetStream}, watermill.NopLogger{})

	return r, err
}

// newTopic creates a topic.
func (r *brokerRoute) newTopic() (string, error) {
	topic := fmt.Sprintf("bench-%d-%d", time.Now().UnixNano(), topics.Add(1))
	if err := r.initialize(topic); err != nil {
		return "", fmt.Errorf("making topic %s: %w", topic, err)
	}

	return topic, nil
}

// unordered is the ordering key of events that may be handled in any order.
func unordered(*message.Message) string { return "" }
