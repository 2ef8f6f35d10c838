package kafka

import (
	"errors"
	"fmt"
	"slices"

	"github.com/IBM/sarama"
)

// checkTopicAndGroup returns errors that waiting would not solve. A broker that is down, or a topic that does not exist
// yet, is left to later attempts.
func checkTopicAndGroup(client sarama.Client, topic, group string) error {
	if err := client.RefreshMetadata(topic); isPermanent(err) {
		return fmt.Errorf("topic %q: %w", topic, err)
	}

	coordinator, err := client.Coordinator(group)
	if isPermanent(err) {
		return fmt.Errorf("SubscriberConfig.ConsumerGroup %q: %w", group, err)
	}

	if err != nil {
		return nil //nolint:nilerr // the group may get a coordinator later
	}

	answer, err := coordinator.DescribeGroups(&sarama.DescribeGroupsRequest{Groups: []string{group}})
	if err != nil {
		return nil //nolint:nilerr // joining the group reports a lasting problem
	}

	for _, description := range answer.Groups {
		if isPermanent(description.Err) {
			return fmt.Errorf("SubscriberConfig.ConsumerGroup %q: %w", group, description.Err)
		}

		if kind := description.ProtocolType; kind != "" && kind != "consumer" {
			return fmt.Errorf("SubscriberConfig.ConsumerGroup %q is in use as a group of type %q, "+
				"not as a consumer group", group, kind)
		}
	}

	return nil
}

// isPermanent reports whether err is a denial of access or an invalid name, which a retry would not solve.
func isPermanent(err error) bool {
	return isAny(err, sarama.ErrTopicAuthorizationFailed, sarama.ErrGroupAuthorizationFailed,
		sarama.ErrClusterAuthorizationFailed, sarama.ErrInvalidTopic, sarama.ErrInvalidGroupId)
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
