package prefetch_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func subscribeError(tp *topic, name string) error {
	tp.Helper()

	sub := tp.subscriber(tp.config())
	_, err := sub.Subscribe(context.Background(), name)
	require.OK(tp, sub.Close())

	return err
}

// hasCause reports whether a logged error has this text.
func hasCause(logger *watermill.CaptureLoggerAdapter, text string) bool {
	return slices.ContainsFunc(logger.Captured()[watermill.ErrorLogLevel], func(entry watermill.CapturedMessage) bool {
		return entry.Err != nil && strings.Contains(entry.Err.Error(), text)
	})
}

func TestAKafkaTopicOrGroupThatCannotBeUsedIsAnErrorOfSubscribe(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	deny := func(kind sarama.AclResourceType, name string) {
		t.Helper()
		require.OK(t, tp.admin.CreateACLs([]*sarama.ResourceAcls{{
			Resource: sarama.Resource{ResourceType: kind, ResourceName: name, ResourcePatternType: sarama.AclPatternLiteral},
			Acls: []*sarama.Acl{{
				Principal: "User:*", Host: "*", Operation: sarama.AclOperationAll, PermissionType: sarama.AclPermissionDeny,
			}},
		}}))
	}

	require.ErrorNames(t, subscribeError(tp, "no/name"), "kafka:", "topic", "no/name")

	topic := tp.name
	deny(sarama.AclResourceTopic, topic)
	require.Eventually(t, "the topic is refused", func() bool { return subscribeError(tp, topic) != nil })
	require.ErrorNames(t, subscribeError(tp, topic), "kafka:", "topic", topic, "not authorized")

	other := sharedTopic(t, 1, nil)
	deny(sarama.AclResourceGroup, other.group)
	require.Eventually(t, "the group is refused", func() bool { return subscribeError(other, other.name) != nil })
	require.ErrorNames(t, subscribeError(other, other.name), "kafka:", "ConsumerGroup", other.group, "not authorized")
}

func TestAGroupThatIsNotOfConsumersIsAnErrorOfSubscribe(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	require.Eventually(t, "the group is known", func() bool { return tp.client.RefreshCoordinator(tp.group) == nil })

	coordinator, err := tp.client.Coordinator(tp.group)
	require.OK(t, err)

	require.Eventually(t, "a member of another type joins", func() bool { // the coordinator may not be ready
		answer, err := coordinator.JoinGroup(&sarama.JoinGroupRequest{
			GroupId: tp.group, ProtocolType: "connect", SessionTimeout: 30_000, RebalanceTimeout: 30_000, Version: 2,
			OrderedGroupProtocols: []*sarama.GroupProtocol{{Name: "default", Metadata: []byte("any")}},
		})
		require.OK(t, err)

		return answer.Err == sarama.ErrNoError
	})

	require.ErrorNames(t, subscribeError(tp, tp.name), "kafka:", "ConsumerGroup", tp.group, "connect")
}

// Consumers that assign partitions to themselves commit offsets without being members of the group. Kafka cannot tell
// them from an operator who sets offsets. While a group has members, it refuses both.
func TestAGroupThatWasUsedWithManualAssignmentGoesOnFromItsOffsets(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	tp.publish(0, ids("r", 10)...)

	require.Eventually(t, "offsets are committed by hand", func() bool { return tp.commit(0, 4, "") == sarama.ErrNoError })

	_, messages := sole(t, tp)
	held := clients.Take(t, messages, 6)

	require.Equal(t, "the first", held[0].UUID, "r-4")

	if tp.commit(0, 10, "") == sarama.ErrNoError {
		t.Error("somebody who is no member moves the offsets of a group at work")
	}

	tp.awaitCommitted(map[int32]int64{0: 4})

	for _, msg := range held {
		msg.Ack()
	}

	tp.awaitCommitted(map[int32]int64{0: 10})
}

func TestAGroupWhoseMembersShareNoStrategySaysWhichSettingItIs(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	tp.publish(0, "m")

	config := tp.config()
	config.OverwriteSaramaConfig.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategySticky()}
	first := tp.subscriber(config)

	messages := messagesOf(t, first, tp.name)
	require.Await(t, "a message", messages).Ack()

	logger := watermill.NewCaptureLogger()
	second, err := kafka.NewSubscriber(tp.config(), logger)
	require.OK(t, err)
	messagesOf(t, second, tp.name)
	require.Eventually(t, "the log names the setting", func() bool { return hasCause(logger, "GroupStrategies") })
}

// The group gives a member the partitions of the one that had its InstanceId before, even those of another topic.
func TestMembersWithTheSameInstanceIdGetNoRecordsOfEachOther(t *testing.T) {
	t.Parallel()

	one, other := sharedTopic(t, 1, nil), sharedTopic(t, 2, nil)
	config := one.config()
	config.OverwriteSaramaConfig.Version = sarama.V2_8_0_0
	config.OverwriteSaramaConfig.Consumer.Group.InstanceId = "pod-1"

	logger := watermill.NewCaptureLogger()
	subscribe := func(tp *topic) (*kafka.Subscriber, <-chan *message.Message) {
		t.Helper()

		sub, err := kafka.NewSubscriber(config, logger)
		require.OK(t, err)

		return sub, messagesOf(t, sub, tp.name)
	}

	one.publish(0, "one")

	sub, messages := subscribe(one)
	require.Await(t, "a message", messages).Ack()

	_, err := sub.Subscribe(context.Background(), other.name)
	require.ErrorNames(t, err, "kafka:", "InstanceId", "pod-1")

	other.spread(2, "other", "other")

	second, foreign := subscribe(other)
	require.Eventually(t, "the log names the setting", func() bool {
		select {
		case msg := <-messages:
			require.Equal(t, "a message of the first topic", msg.UUID, "one")
		case msg := <-foreign:
			require.Equal(t, "a message of the second topic", msg.UUID, "other")
		default:
		}

		return hasCause(logger, "InstanceId")
	})
	require.OK(t, second.Close())
}
