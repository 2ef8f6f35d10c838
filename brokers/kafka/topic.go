package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/brokers/internal/wait"
)

const (
	// creationTimeout is how long a new topic may take to get its leaders.
	creationTimeout = 30 * time.Second
	creationPause   = 100 * time.Millisecond
)

var errDeleted = errors.New("the topic was deleted: create it again, " +
	"or restart the service to create it with the cluster's defaults")

func isUnknownTopic(err error) bool { return errors.Is(err, sarama.ErrUnknownTopicOrPartition) }

// ensureTopic creates the topic if it is missing. Errors of single partitions are left to the consumer, which retries
// them.
func ensureTopic(ctx context.Context, client sarama.Client, topic string) error {
	_, err := client.Partitions(topic)

	switch {
	case err == nil, errors.Is(err, sarama.ErrLeaderNotAvailable):
		return nil
	case isUnknownTopic(err):
		return createTopic(ctx, client, topic)
	case isPermanent(err):
		return fmt.Errorf("topic %q: %w", topic, err)
	default:
		return fmt.Errorf("cannot connect: %w", err)
	}
}

// createTopic creates a topic with the cluster's defaults, and waits for its leaders.
func createTopic(ctx context.Context, client sarama.Client, topic string) error {
	admin, err := sarama.NewClusterAdminFromClient(client) // not closed, since that would close the client
	if err == nil {
		const clusterDefault, validateOnly = -1, false

		detail := &sarama.TopicDetail{NumPartitions: clusterDefault, ReplicationFactor: clusterDefault}
		err = admin.CreateTopic(topic, detail, validateOnly)
	}

	if err != nil && !errors.Is(err, sarama.ErrTopicAlreadyExists) {
		return fmt.Errorf("topic %q does not exist and cannot be created: %w", topic, err)
	}

	ctx, cancel := context.WithTimeout(ctx, creationTimeout)
	defer cancel()

	for {
		err := client.RefreshMetadata(topic)
		if err == nil {
			return nil
		}

		if !wait.Sleep(ctx, creationPause) {
			return fmt.Errorf("waiting for the new topic %q: %w", topic, errors.Join(ctx.Err(), err))
		}
	}
}

// topicExists needs only the Describe permission, which Read and Write imply. It returns false if it cannot tell.
func topicExists(brokers []string, config *sarama.Config, topic string) bool {
	lookup := *config
	lookup.Metadata.Full = false
	lookup.Metadata.AllowAutoTopicCreation = false
	lookup.Metadata.Retry.Max = 0

	client, err := newClient(brokers, &lookup)
	if err != nil {
		return false
	}

	defer func() { _ = client.Close() }()

	return client.RefreshMetadata(topic) == nil
}
