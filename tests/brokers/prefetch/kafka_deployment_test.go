package prefetch_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// withLongGrace gives handlers more time in a rebalance than a test waits.
func withLongGrace(config wmkafka.SubscriberConfig) wmkafka.SubscriberConfig {
	config.OverwriteSaramaConfig.Net.ReadTimeout = 20 * time.Minute
	config.OverwriteSaramaConfig.Consumer.Group.Rebalance.Timeout = 20 * time.Minute

	return config
}

func (tp *topic) describeGroup() *sarama.GroupDescription {
	tp.Helper()

	groups, err := tp.admin.DescribeConsumerGroups([]string{tp.group})
	require.OK(tp, err)

	return groups[0]
}

func loggedErrors(logger *watermill.CaptureLoggerAdapter) (lines []string) {
	for _, entry := range logger.Captured()[watermill.ErrorLogLevel] {
		lines = append(lines, fmt.Sprint(entry.Msg, ": ", entry.Err))
	}

	return lines
}

func TestRunningHandlersKeepTheirContextsInARebalance(t *testing.T) {
	t.Parallel()

	for name, configure := range map[string]func(*topic) wmkafka.SubscriberConfig{
		"eager": (*topic).config, "cooperative": (*topic).cooperative,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			tp := sharedTopic(t, 2, nil)
			tp.spread(2, "a", "b")

			first, logger := tp.loggedSubscriber(withLongGrace(configure(tp)))
			messages := messagesOf(t, first, tp.name)
			held := clients.Take(t, messages, 2)

			for _, msg := range held {
				defer msg.Ack() // or Close would wait for it after a failure
			}

			others := messagesOf(t, tp.subscriber(withLongGrace(configure(tp))), tp.name)
			require.Eventually(t, "a partition is revoked", func() bool { return countLogged(logger, "Releasing a partition") > 0 })
			require.Eventually(t, "the group waits", func() bool { return len(tp.describeGroup().Members) == 2 })

			for _, msg := range held {
				if err := context.Cause(msg.Context()); err != nil {
					t.Errorf("the context of %s has ended: %v", msg.UUID, err)
				}

				msg.Ack()
			}

			tp.awaitCommitted(tp.ends())
			tp.spread(2, "next", "next")

			for range 2 {
				msg := fromEither(t, messages, others)
				msg.Ack()
				require.Equal(t, "the message after the rebalance", msg.UUID, "next")
			}

			require.Equal(t, "errors", loggedErrors(logger), nil)
		})
	}
}

func TestHandlersOfAMemberThatTheGroupHasRemovedGetNoGrace(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	tp.publish(0, "m")

	msg := require.Await(t, "a message", messagesOf(t, tp.subscriber(withLongGrace(tp.config())), tp.name))
	defer msg.Ack()

	coordinator, err := tp.client.Coordinator(tp.group)
	require.OK(t, err)

	for member := range tp.describeGroup().Members {
		answer, err := coordinator.LeaveGroup(&sarama.LeaveGroupRequest{GroupId: tp.group, MemberId: member})
		require.OK(t, err)
		require.Equal(t, "the result of the removal", answer.Err, sarama.ErrNoError)
	}

	require.Await(t, "the end of the context", msg.Context().Done())
}

func TestAKafkaOutageLogsAFewErrors(t *testing.T) {
	t.Parallel()

	const partitions = 12

	tp := sharedTopic(t, partitions, nil)
	g := newGate(t, tp.brokers[0])
	config := tp.config()
	client := config.OverwriteSaramaConfig
	client.Net.Proxy.Enable, client.Net.Proxy.Dialer = true, wire.Dialer(g.addr())
	client.Metadata.Retry.Backoff, client.Consumer.Retry.Backoff = 10*time.Millisecond, 10*time.Millisecond
	client.Consumer.Group.Rebalance.Retry.Backoff = 10 * time.Millisecond
	client.Consumer.Group.Rebalance.Timeout = 2 * time.Second // the group waits so long for the disconnected member
	config.ReconnectRetrySleep = 10 * time.Millisecond

	sub, logger := tp.loggedSubscriber(config)
	w := newWorkInMemory(t)
	w.start(sub, tp.name, nil)
	tp.spread(partitions, ids("before", partitions)...)
	tp.awaitCommitted(tp.ends())

	g.set(true)
	require.Eventually(t, "many attempts to reconnect", func() bool { return countLogged(logger, "Cannot reconnect") >= 20 })
	g.set(false)

	tp.spread(partitions, ids("after", partitions)...)
	tp.awaitCommitted(tp.ends())

	if lines := loggedErrors(logger); len(lines) < 1 || len(lines) > 5 {
		t.Errorf("%d errors, want 1 to 5: %q", len(lines), lines)
	}
}

// countLogged counts the entries with this message, at any level.
func countLogged(logger *watermill.CaptureLoggerAdapter, msg string) (n int) {
	for _, entries := range logger.Captured() {
		for _, entry := range entries {
			if entry.Msg == msg {
				n++
			}
		}
	}

	return n
}

// In a deployment, the group's leader may leave after the members have joined, and before it has assigned the partitions.
func TestARebalanceThatInterruptsAnotherIsNoError(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 1, nil)
	tp.publish(0, "m")
	require.Eventually(t, "the group is known", func() bool { return tp.client.RefreshCoordinator(tp.group) == nil })

	coordinator, err := tp.client.Coordinator(tp.group)
	require.OK(t, err)

	leader := &sarama.JoinGroupRequest{
		GroupId: tp.group, ProtocolType: "consumer", SessionTimeout: 120_000, RebalanceTimeout: 120_000, Version: 2,
	}
	require.OK(t, leader.AddGroupProtocolMetadata("range", &sarama.ConsumerGroupMemberMetadata{Topics: []string{tp.name}}))

	joinWithMembers := func(n int) func() bool {
		return func() bool {
			answer, err := coordinator.JoinGroup(leader)
			require.OK(t, err)

			leader.MemberId = answer.MemberId

			return len(answer.Members) == n
		}
	}
	require.Eventually(t, "the leader has joined", joinWithMembers(1))

	config := withLongGrace(tp.config())
	config.OverwriteSaramaConfig.Consumer.Group.Rebalance.Retry.Max = 0 // so that one interruption is enough
	sub, logger := tp.loggedSubscriber(config)
	messages := messagesOf(t, sub, tp.name)

	require.Eventually(t, "both members have joined", joinWithMembers(2))

	_, err = coordinator.LeaveGroup(&sarama.LeaveGroupRequest{GroupId: tp.group, MemberId: leader.MemberId})
	require.OK(t, err)

	clients.RequireNext(t, messages, "m")
	require.OK(t, sub.Close())
	require.Equal(t, "errors", loggedErrors(logger), nil)
}
