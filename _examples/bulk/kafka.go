package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
)

// subscribe creates the topic and returns its subscriber.
func subscribe(cfg config, topic string, logger watermill.LoggerAdapter) (*kafka.Subscriber, error) {
	consumer := wmkafka.DefaultSaramaSubscriberConfig()
	consumer.Consumer.Offsets.Initial = sarama.OffsetOldest // or what was published before the group exists is skipped

	subscriber, err := kafka.NewSubscriber(wmkafka.SubscriberConfig{
		Brokers:                []string{cfg.kafka},
		ConsumerGroup:          topic + "-statistics", // each consumer of a topic needs a group of its own
		OverwriteSaramaConfig:  consumer,
		InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: int32(cfg.partitions), ReplicationFactor: -1},
	}, logger, kafka.WithPrefetch(prefetch))
	if err != nil {
		return nil, err
	}

	if err := subscriber.SubscribeInitialize(topic); err != nil {
		return nil, errors.Join(err, subscriber.Close())
	}

	return subscriber, nil
}

// publishTwice publishes each reading twice, as a producer does that did not hear of its success, and returns their sum.
// It uses Watermill's format, but not its publisher, which waits for the broker after each message.
func publishTwice(ctx context.Context, cfg config, topic, run string, stdout io.Writer) (wattHours int, err error) {
	producer, err := sarama.NewSyncProducer([]string{cfg.kafka}, wmkafka.DefaultSaramaSyncPublisherConfig())
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, producer.Close()) }()

	var records []*sarama.ProducerMessage

	for i := range cfg.events {
		r := reading{Run: run, Number: i, WattHours: 100 + i%77}
		wattHours += r.WattHours

		payload, err := json.Marshal(r)
		if err != nil {
			return 0, err
		}

		msg := message.NewMessage(fmt.Sprintf("%s/%d", run, i), payload)
		msg.Metadata.Set("event_source", "meters") // the default is the topic, which differs in each run

		record, err := wmkafka.DefaultMarshaler{}.Marshal(topic, msg)
		if err != nil {
			return 0, err
		}

		again := *record
		records = append(records, record, &again)

		if len(records) < 10_000 && i < cfg.events-1 {
			continue
		}

		if err := errors.Join(context.Cause(ctx), producer.SendMessages(records)); err != nil {
			return 0, err
		}

		records = nil

		fmt.Fprintf(stdout, "\rpublished %d of %d", 2*(i+1), 2*cfg.events)
	}

	fmt.Fprintln(stdout)

	return wattHours, nil
}
