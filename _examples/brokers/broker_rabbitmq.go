package main

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"

	prefetching "github.com/watermill-inbox/inbox/brokers/amqp"
)

func openRabbitMQ(_ context.Context, addr, topic string, prefetch bool, logger watermill.LoggerAdapter) (*broker, error) {
	// Each consumer of a topic needs a queue of its own. With one queue, each of them gets only a part of the messages.
	config := amqp.NewDurablePubSubConfig(addr, amqp.GenerateQueueNameTopicNameWithSuffix("billing"))
	config.Publish.ConfirmDelivery = true      // or Publish returns before the broker has the message
	config.Marshaler = prefetching.Marshaler{} // Watermill's refuses a message that a quorum queue delivers again

	var subscriber interface {
		message.Subscriber
		message.SubscribeInitializer
	}

	var err error
	if prefetch {
		subscriber, err = prefetching.NewSubscriber(config, logger, prefetching.WithPrefetch(256))
	} else {
		subscriber, err = amqp.NewSubscriber(config, logger)
	}

	if err != nil {
		return nil, err
	}

	// This declares the queue. RabbitMQ drops what is published before there is one, although it confirms it.
	if err := subscriber.SubscribeInitialize(topic); err != nil {
		return nil, errors.Join(err, subscriber.Close())
	}

	publisher, err := amqp.NewPublisher(config, logger)
	if err != nil {
		return nil, errors.Join(err, subscriber.Close())
	}

	return &broker{publisher: publisher, subscriber: subscriber}, nil
}
