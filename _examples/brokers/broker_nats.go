package main

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	watermillnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	prefetching "github.com/watermill-inbox/inbox/brokers/nats"
)

// natsOptions are for the connections of publishers and subscribers. By default they give up after two minutes without NATS, and nothing
// comes any more.
var natsOptions = []nats.Option{nats.MaxReconnects(-1)}

// openNATS uses JetStream, with a stream that has the name of the topic, and a durable consumer.
func openNATS(_ context.Context, addr, topic string, prefetch bool, logger watermill.LoggerAdapter) (*broker, error) {
	consumer := topic + "-billing" // each consumer of a topic needs a name of its own, or it only gets a part of the messages

	if err := prepareNATS(addr, topic, consumer); err != nil {
		return nil, err
	}

	jetStream := watermillnats.JetStreamConfig{
		DurablePrefix: consumer,
		SubscribeOptions: []nats.SubOpt{
			nats.DeliverAll(),
			nats.AckExplicit(),
			nats.ManualAck(), // or the client acks unfinished messages when the subscriber closes, and they are lost
		},
	}

	publisher, err := watermillnats.NewPublisher(watermillnats.PublisherConfig{URL: addr, NatsOptions: natsOptions, JetStream: jetStream}, logger)
	if err != nil {
		return nil, err
	}

	config := watermillnats.SubscriberConfig{
		Unmarshaler:      prefetching.Unmarshaler{}, // also finds the ids of other producers
		URL:              addr,
		NatsOptions:      natsOptions,
		QueueGroupPrefix: consumer,
		SubscribersCount: 4,
		JetStream:        jetStream,
	}

	var subscriber message.Subscriber
	if prefetch {
		subscriber, err = prefetching.NewSubscriber(config, logger, prefetching.WithPrefetch(256))
	} else {
		subscriber, err = watermillnats.NewSubscriber(config, logger)
	}

	if err != nil {
		return nil, errors.Join(err, publisher.Close())
	}

	return &broker{publisher: publisher, subscriber: subscriber}, nil
}

// prepareNATS makes the stream and its consumer, unless they exist. A consumer that a subscriber has made is deleted when that closes:
// the other processes then get nothing more, and the next one gets the whole stream again.
func prepareNATS(addr, topic, consumer string) error {
	conn, err := nats.Connect(addr)
	if err != nil {
		return err
	}
	defer conn.Close()

	js, err := conn.JetStream()
	if err != nil {
		return err
	}

	if _, err := js.AddStream(&nats.StreamConfig{Name: topic, Subjects: []string{topic}}); err != nil {
		return err
	}

	_, err = js.AddConsumer(topic, &nats.ConsumerConfig{
		Durable:        consumer,
		DeliverGroup:   consumer,
		DeliverSubject: consumer + "-deliveries",
		AckPolicy:      nats.AckExplicitPolicy,
	})

	return err
}
