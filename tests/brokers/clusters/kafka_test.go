//go:build linux && clusters

package clusters_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

type kafkaCluster struct {
	nodes []*servers.Kafka
	addrs []string
}

//nolint:paralleltest // one cluster and one fault at a time
func TestKafkaCluster(t *testing.T) {
	c := kafkaCluster{nodes: servers.NewKafkaCluster(t.TempDir())}
	for _, n := range c.nodes {
		c.addrs = append(c.addrs, n.Addr())
	}

	startNodes(t, c.nodes)
	c.awaitFullStrength(t)

	// Each service has a partition on each node. The groups' names give them different coordinators.
	t.Run("frozen node", func(t *testing.T) {
		services := services{c.startService(t, "frozen", "billing-a"), c.startService(t, "frozen", "billing-b")}
		services.requireResumed(t)

		require.OK(t, c.subscriber(t, "billing-c").SubscribeInitialize("late-billing-c")) // three replicas need three nodes

		coordinator := c.coordinator(t, "billing-a")
		require.OK(t, coordinator.Freeze())
		services.requireResumed(t)

		late := append(services, c.startService(t, "late", "billing-c")) // a deployment during the fault
		late.requireResumed(t)

		require.OK(t, coordinator.Thaw())
		c.awaitFullStrength(t)
		late.requireResumed(t)
	})

	t.Run("killed node", func(t *testing.T) {
		services := services{c.startService(t, "killed", "billing-a")}
		services.requireResumed(t)

		require.OK(t, c.coordinator(t, "billing-a").Kill())
		services.requireResumed(t)
	})
}

func (c kafkaCluster) subscriber(t *testing.T, group string) *kafka.Subscriber {
	t.Helper()

	sub, err := kafka.NewDurableSubscriber(strings.Join(c.addrs, ","), group, kafka.WithLogger(running.Log(t)))
	require.OK(t, err)

	return sub
}

func (c kafkaCluster) startService(t *testing.T, name, group string) clientPair {
	t.Helper()

	sub := c.subscriber(t, group)

	pub, err := kafka.NewDurablePublisher(strings.Join(c.addrs, ","))
	require.OK(t, err)

	return clientPair{startTraffic(t, pub, sub, fmt.Sprintf("%s-%s", name, group)), sub.Ready}
}

func (c kafkaCluster) client(t *testing.T) sarama.Client {
	t.Helper()

	client, err := sarama.NewClient(c.addrs, sarama.NewConfig())
	running.CloseLater(t, client, err)

	return client
}

func (c kafkaCluster) coordinator(t *testing.T, group string) *servers.Kafka {
	t.Helper()

	broker, err := c.client(t).Coordinator(group)
	require.OK(t, err)

	return c.nodes[broker.ID()-1]
}

// awaitFullStrength waits until all nodes are brokers, and all replicas of the groups' offsets are in sync.
func (c kafkaCluster) awaitFullStrength(t *testing.T) {
	t.Helper()

	const offsets = "__consumer_offsets"

	client := c.client(t)

	require.Eventually(t, "all replicas are in sync", func() bool {
		if client.RefreshCoordinator("billing-a") != nil || client.RefreshMetadata() != nil {
			return false
		}

		partitions, err := client.Partitions(offsets)

		for _, partition := range partitions {
			if inSync, _ := client.InSyncReplicas(offsets, partition); len(inSync) < len(c.nodes) {
				return false
			}
		}

		return err == nil
	})
}
