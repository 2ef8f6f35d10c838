package kafka

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
)

// partitionCheckInterval is how often a preset subscriber refreshes its metadata, and how often the group's leader
// looks for new partitions in it. A new partition is assigned within two intervals.
const partitionCheckInterval = 10 * time.Second

// presetPrefetch sets a default. Unlike WithPrefetch, it does not ask for concurrency.
var presetPrefetch = option(func(s *settings) error {
	s.Prefetch = preset.Prefetch

	return nil
})

// NewDurableSubscriber returns a subscriber that needs no further configuration. url lists the brokers, as
// "host:port,host:port" with an optional "kafka://" in front. Give each handler its own consumer name. Instances of a
// service use the same name, and share the partitions.
//
// The consumer name is the consumer group. A new group starts at the oldest record, and only committed records are
// delivered. Subscribe connects, and creates a missing topic with the cluster's default partition count and replication
// factor. If the topic exists, the user needs only the Read permission on the topic and the group. A second
// subscription to a topic is an error, because the two would split the records.
//
// New partitions are read within half a minute. A topic that is deleted after Subscribe is not created again.
//
// The subscriber delivers one record of each key at a time, and one record without a key for each partition
// ([WithPrefetch]). It reads records from any producer ([Unmarshaler]), reconnects without limit, and logs errors to
// slog.Default ([WithLogger]).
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
	client.Metadata.RefreshFrequency = partitionCheckInterval
	client.Metadata.Full = false // so that the frequent refreshes cover only the group's topics
	setPresetDefaults(client)

	s, err := NewSubscriber(wmkafka.SubscriberConfig{
		Brokers:               brokers,
		ConsumerGroup:         consumer,
		Unmarshaler:           Unmarshaler{},
		OverwriteSaramaConfig: client,
	}, preset.Logger(), append([]SubscriberOption{presetPrefetch}, opts...)...)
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
			return nil, errors.New("the URL must have the form host:port,host:port; " +
				"set TLS and credentials with WithClientConfig")
		}

		brokers = append(brokers, broker)
	}

	return brokers, nil
}

// setPresetDefaults changes the defaults that the preset subscriber and publisher share.
func setPresetDefaults(config *sarama.Config) {
	config.Net.DialTimeout = minHandshakeTimeout
	config.Metadata.AllowAutoTopicCreation = false // a lookup would silently replace a deleted topic
}
