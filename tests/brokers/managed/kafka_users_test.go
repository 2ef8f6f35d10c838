//go:build linux && !sharedservers

package managed_test

import (
	"errors"
	"testing"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// allow adds ACLs. The broker allows everything on a resource without ACLs, and only the listed operations otherwise.
func (tp *topic) allow(kind sarama.AclResourceType, name string, operations ...sarama.AclOperation) {
	tp.t.Helper()

	acls := make([]*sarama.Acl, len(operations))
	for i, operation := range operations {
		acls[i] = &sarama.Acl{Principal: "User:*", Host: "*", Operation: operation, PermissionType: sarama.AclPermissionAllow}
	}

	require.OK(tp.t, tp.admin.CreateACLs([]*sarama.ResourceAcls{{
		Resource: sarama.Resource{ResourceType: kind, ResourceName: name, ResourcePatternType: sarama.AclPatternLiteral},
		Acls:     acls,
	}}))
}

// revoke removes an ACL of the topic.
func (tp *topic) revoke(operation sarama.AclOperation) {
	tp.t.Helper()

	_, err := tp.admin.DeleteACL(sarama.AclFilter{
		ResourceType: sarama.AclResourceTopic, ResourceName: &tp.name, ResourcePatternTypeFilter: sarama.AclPatternLiteral,
		Operation: operation, PermissionType: sarama.AclPermissionAllow,
	}, false)
	require.OK(tp.t, err)
}

// The test needs its own broker, because a user may create any topic unless the cluster has an ACL.
func TestKafkaUsersWithFewPermissions(t *testing.T) {
	t.Parallel()

	server := servers.StartPrivate(t, servers.NewKafka(t.TempDir()))

	read, written, missing := newTopic(t, server.Addr(), 1), newTopic(t, server.Addr(), 1), clients.NewName()
	read.publish(0, "m")

	read.allow(sarama.AclResourceTopic, read.name, sarama.AclOperationRead)
	read.allow(sarama.AclResourceGroup, read.group, sarama.AclOperationRead)
	read.allow(sarama.AclResourceTopic, written.name, sarama.AclOperationWrite)
	read.allow(sarama.AclResourceTopic, missing, sarama.AclOperationRead)
	// The test needs Alter to change ACLs, and the broker needs ClusterAction for itself.
	read.allow(sarama.AclResourceCluster, "kafka-cluster", sarama.AclOperationClusterAction, sarama.AclOperationAlter)
	require.Eventually(t, "the ACLs apply", func() bool {
		err := read.admin.CreateTopic(missing, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1}, true)

		return errors.Is(err, sarama.ErrTopicAuthorizationFailed)
	})

	require.OK(t, written.publisher().Publish(written.name, message.NewMessage("m", nil)))

	sub := read.subscriber()
	require.OK(t, sub.SubscribeInitialize(read.name))
	clients.RequireNext(t, clients.Subscribe(t, sub, read.name), "m")
	read.awaitCommitted(0, 1)
	require.OK(t, sub.Ready(t.Context()))
	read.log.requireNoErrors(t)
	require.ErrorNames(t, sub.SubscribeInitialize(missing), missing, "does not exist", "not authorized")

	read.allow(sarama.AclResourceTopic, missing, sarama.AclOperationCreate)
	require.Eventually(t, "the topic is created", func() bool { return sub.SubscribeInitialize(missing) == nil })

	configured, err := kafka.NewSubscriber(wmkafka.SubscriberConfig{
		Brokers: []string{server.Addr()}, ConsumerGroup: read.group,
		InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1},
	}, nil)
	require.OK(t, err)
	require.OK(t, errors.Join(configured.SubscribeInitialize(read.name), configured.Close()))

	read.allow(sarama.AclResourceTopic, read.name, sarama.AclOperationDescribe)
	read.revoke(sarama.AclOperationRead)
	clients.AwaitUnready(t, sub, "not authorized")

	read.allow(sarama.AclResourceTopic, read.name, sarama.AclOperationRead)
	clients.AwaitReady(t, sub)
}
