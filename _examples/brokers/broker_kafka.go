package main

import (
	"context"
	"errors"
	"strings"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	prefetching "github.com/watermill-inbox/inbox/brokers/kafka"
)

func openKafka(_ context.Context, addr, topic string, prefetch bool, logger watermill.LoggerAdapter) (*broker, error) {
	consumer := kafka.DefaultSaramaSubscriberConfig()
	consumer.Consumer.Offsets.Initial = sarama.OffsetOldest // or messages published before the group exists are skipped
	consumer.Consumer.IsolationLevel = sarama.ReadCommitted // or events of aborted transactions are handled, too

	config := kafka.SubscriberConfig{
		Unmarshaler:            prefetching.Unmarshaler{}, // also reads the records of other producers
		Brokers:                strings.Split(addr, ","),
		ConsumerGroup:          topic + "-billing", // each consumer of a topic needs a group of its own
		OverwriteSaramaConfig:  consumer,
		InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: 4, ReplicationFactor: -1},
	}

	var subscriber interface {
		message.Subscriber
		message.SubscribeInitializer
	}

	var err error
	if prefetch {
		subscriber, err = prefetching.NewSubscriber(config, logger, prefetching.WithPrefetch(256))
	} else {
		subscriber, err = kafka.NewSubscriber(config, logger)
	}

	if err != nil {
		return nil, err
	}

	// This creates the topic. The router does not call it, and subscribing to a topic that does not exist may fail.
	if err := subscriber.SubscribeInitialize(topic); err != nil {
		return nil, errors.Join(err, subscriber.Close())
	}

	producer := kafka.DefaultSaramaSyncPublisherConfig()
	producer.Producer.RequiredAcks = sarama.WaitForAll // or a message can be lost with the partition's leader

	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Brokers: strings.Split(addr, ","), OverwriteSaramaConfig: producer}, logger)
	if err != nil {
		return nil, errors.Join(err, subscriber.Close())
	}

	return &broker{publisher: publisher, subscriber: subscriber}, nil
}
