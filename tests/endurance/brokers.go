package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

func (spec serviceSpec) subscriber(consumer string, log watermill.LoggerAdapter) (message.Subscriber, error) {
	switch spec.Broker {
	case "kafka":
		config := kafkaConfig(spec.BrokerAddr)
		config.OverwriteSaramaConfig.Net.Proxy.Enable = true // or it would go by the address that the broker tells
		config.OverwriteSaramaConfig.Net.Proxy.Dialer = wire.Dialer(spec.BrokerAddr)
		config.ConsumerGroup = consumer

		return kafka.NewSubscriber(config, log, kafka.WithPrefetch(256))
	case "nats":
		return nats.NewSubscriber(wmnats.SubscriberConfig{
			URL: spec.BrokerAddr, QueueGroupPrefix: consumer,
			JetStream: wmnats.JetStreamConfig{AutoProvision: true, DurablePrefix: consumer},
		}, log, nats.WithPrefetch(256))
	default:
		return amqp.NewSubscriber(rabbitMQConfig(spec.BrokerAddr, consumer), log, amqp.WithPrefetch(256))
	}
}

func kafkaConfig(addr string) wmkafka.SubscriberConfig {
	config := wmkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest

	return wmkafka.SubscriberConfig{
		Brokers: []string{addr}, OverwriteSaramaConfig: config,
		InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: 4, ReplicationFactor: 1},
	}
}

func rabbitMQConfig(addr, consumer string) wmamqp.Config {
	config := wmamqp.NewDurablePubSubConfig(addr, wmamqp.GenerateQueueNameTopicNameWithSuffix(consumer))
	config.Publish.ConfirmDelivery = true

	return config
}

func (s *stream) publisher() (message.Publisher, error) {
	switch s.Name() {
	case "kafka":
		return wmkafka.NewPublisher(wmkafka.PublisherConfig{Brokers: []string{s.Addr()}}, watermill.NopLogger{})
	case "nats":
		return wmnats.NewPublisher(wmnats.PublisherConfig{URL: s.Addr()}, watermill.NopLogger{})
	default:
		return wmamqp.NewPublisher(rabbitMQConfig(s.Addr(), ""), watermill.NopLogger{})
	}
}

// producers is how many publish to a broker at once: RabbitMQ's confirms each message before the next one.
const producers = 4

// publish publishes events at a rate until ctx ends, a few at a time. An event counts when the broker has confirmed it; until then
// it is published again, and so is one of each few, at once and when it must still be on record.
func (s *stream) publish(ctx context.Context, rate int) error {
	const ticks = 5 // a second

	ticker := time.NewTicker(time.Second / ticks)
	defer ticker.Stop()

	publisher, err := s.publisher()
	if err != nil {
		return fmt.Errorf("publishing to %s: %w", s.Name(), err)
	}
	defer func() { _ = publisher.Close() }()

	type sent struct {
		msg *message.Message
		at  time.Time
	}

	var past []sent

	for last := time.Now(); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}

		due := min(int(time.Since(last).Seconds()*float64(rate)), rate)
		last = last.Add(time.Duration(due) * time.Second / time.Duration(rate))

		batch := make([]*message.Message, 0, due+1)
		for range due {
			batch = append(batch, message.NewMessage(uuid.Must(uuid.NewV7()).String(), []byte(`{"amount": 4711}`)))
		}

		if len(batch) == 0 {
			continue
		}

		began := time.Now()
		again := append(batch, batch[0])
		past = append(past, sent{batch[0], began})

		if began.Sub(past[0].at) > retention/2 {
			again, past = append(again, past[0].msg), past[1:]
		}

		if began.Before(s.rejectsUntil) && rand.IntN(rejectEvery) == 0 {
			again = append(again, newMarked(&s.poisoned, poisonKey, rejected))
		}

		for {
			err := publisher.Publish(topic, again...)
			if err == nil {
				break
			}

			if time.Since(began) > startTimeout {
				return fmt.Errorf("publishing to %s: %w", s.Name(), err)
			}

			time.Sleep(time.Second) // the broker is away

			if fresh, err := s.publisher(); err == nil {
				_ = publisher.Close()
				publisher = fresh
			}
		}

		for _, msg := range batch {
			s.published.Add(msg.UUID)
		}
	}
}
