package kafka

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
)

// NewDurableSubscriber returns a subscriber that needs no further configuration. url lists the brokers, as
// "host:port,host:port" with an optional "kafka://" in front. Give each handler its own consumer name. Instances of a
// service use the same name, and share the partitions.
//
// The consumer name is the consumer group. A new group starts at the oldest record, and only committed records are
// delivered. Subscribe connects, and creates a missing topic with the cluster's default partition count and replication
// factor. A second subscription to a topic is an error, because the two would split the records.
//
// The subscriber keeps 16 messages in flight ([WithPrefetch]), reads records from any producer ([Unmarshaler]),
// reconnects without limit, and logs errors to slog.Default ([WithLogger]).
func NewDurableSubscriber(url, consumer string, opts ...SubscriberOption) (*Subscriber, error) {
	brokers, err := parseBrokers(url)
	if err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}

	durable, err := preset.NewConsumer(consumer)
	if err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}

	client := wmkafka.DefaultSaramaSubscriberConfig()
	client.Consumer.Offsets.Initial = sarama.OffsetOldest

	s, err := NewSubscriber(wmkafka.SubscriberConfig{
		Brokers:                brokers,
		ConsumerGroup:          consumer,
		Unmarshaler:            Unmarshaler{},
		OverwriteSaramaConfig:  client,
		InitializeTopicDetails: clusterDefaults(),
	}, preset.Logger(), append([]SubscriberOption{WithPrefetch(preset.Prefetch)}, opts...)...)
	if err != nil {
		return nil, err
	}

	s.durable = durable

	return s, nil
}

// parseBrokers does not quote the URL in its error, since a wrong URL may contain a password.
func parseBrokers(url string) ([]string, error) {
	var brokers []string

	for broker := range strings.SplitSeq(url, ",") {
		broker = strings.TrimPrefix(strings.TrimSpace(broker), "kafka://")

		if _, port, err := net.SplitHostPort(broker); err != nil || port == "" || strings.ContainsAny(broker, "/@") {
			return nil, errors.New("the URL must have the form host:port,host:port; set TLS and credentials with WithClientConfig")
		}

		brokers = append(brokers, broker)
	}

	return brokers, nil
}

func clusterDefaults() *sarama.TopicDetail {
	return &sarama.TopicDetail{NumPartitions: -1, ReplicationFactor: -1}
}

// ensureTopic creates a topic that the cluster reports as unknown. It sends no request for a topic in the client's cache.
// Other lookup errors are left to the consumer or producer, which retries them.
func ensureTopic(client sarama.Client, topic string) error {
	if _, err := client.Partitions(topic); !errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
		return nil
	}

	admin, err := sarama.NewClusterAdminFromClient(client) // not closed, since that would close the client
	if err == nil {
		err = admin.CreateTopic(topic, clusterDefaults(), false)
	}

	if err != nil && !errors.Is(err, sarama.ErrTopicAlreadyExists) {
		return fmt.Errorf("creating topic %q: %w", topic, err)
	}

	return nil
}
