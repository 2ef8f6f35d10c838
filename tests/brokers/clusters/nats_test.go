//go:build linux && clusters

package clusters_test

import (
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

//nolint:paralleltest // one cluster and one fault at a time
func TestNATSCluster(t *testing.T) {
	nodes := servers.NewNATSCluster(t.TempDir(), t.TempDir(), t.TempDir())
	startNodes(t, nodes)

	url := strings.Join([]string{nodes[0].Addr(), nodes[1].Addr(), nodes[2].Addr()}, ",")

	sub, err := nats.NewDurableSubscriber(url, "billing", nats.WithLogger(running.Log(t)))
	require.OK(t, err)

	pub, err := nats.NewDurablePublisher(url)
	require.OK(t, err)
	require.Eventually(t, "the cluster has formed", func() bool { return sub.SubscribeInitialize("orders") == nil })

	events := startTraffic(t, pub, sub, "orders")
	events.requireFlowing(t)

	t.Run("a node is killed", func(t *testing.T) {
		require.OK(t, nodes[0].Kill())
		events.requireFlowing(t)
		require.OK(t, nodes[0].Start(t.Context()))
	})
}
