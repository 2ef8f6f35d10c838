//go:build linux && clusters

package clusters_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

//nolint:paralleltest // one cluster and one fault at a time
func TestRabbitMQCluster(t *testing.T) {
	cluster := servers.NewRabbitMQCluster(t.TempDir())
	t.Cleanup(func() { require.OK(t, cluster.Kill()) })
	require.OK(t, cluster.Start(t.Context()))

	first := cluster.Nodes[0]

	t.Run("killed node", func(t *testing.T) {
		services := startRabbitMQServices(t, cluster, "killed")

		require.OK(t, first.Kill())
		services.requireResumed(t)
		require.OK(t, first.Start(t.Context()))
		services.requireResumed(t)
	})

	t.Run("frozen node", func(t *testing.T) {
		services := startRabbitMQServices(t, cluster, "frozen")

		require.OK(t, first.Freeze())
		services.requireResumed(t)
	})
}

// startRabbitMQServices starts a service that connects to the first node, where its queue has its leader, another with a
// single active consumer, and a third that connects to the second node and has its leader on the first.
func startRabbitMQServices(t *testing.T, cluster *servers.RabbitMQCluster, name string) services {
	t.Helper()

	var urls []string
	for _, n := range cluster.Nodes {
		urls = append(urls, n.Addr())
	}

	start := func(topic string, urls []string, opts ...amqp.SubscriberOption) clientPair {
		opts = append(opts, amqp.WithLogger(running.Log(t)))

		creator, err := amqp.NewDurableSubscriber(cluster.Nodes[0].Addr(), "billing", opts...)
		require.OK(t, err)
		require.OK(t, creator.SubscribeInitialize(topic))
		require.OK(t, creator.Close())

		sub, err := amqp.NewDurableSubscriber(strings.Join(urls, ","), "billing", opts...)
		require.OK(t, err)

		pub, err := amqp.NewDurablePublisher(strings.Join(urls, ","))
		require.OK(t, err)

		return clientPair{startTraffic(t, pub, sub, topic), sub.Ready}
	}

	started := services{
		start(name+"-local", urls),
		start(name+"-ordered", urls, amqp.WithOrderingKey(func(*message.Message) string { return "customer" })),
		start(name+"-remote", slices.Concat(urls[1:], urls[:1])),
	}
	started.requireResumed(t)

	return started
}
