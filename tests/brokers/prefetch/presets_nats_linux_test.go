//go:build linux && !sharedservers

package prefetch_test

import (
	"fmt"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestNATSPresetReplicatesItsStreamInACluster(t *testing.T) {
	t.Parallel()

	cluster := servers.NewNATSCluster(t.TempDir(), t.TempDir(), t.TempDir())
	for _, server := range cluster {
		t.Cleanup(func() { require.OK(t, server.Kill()) })
		require.OK(t, server.Start(t.Context()))
	}

	p := directPreset(t, "nats")
	p.url, p.topic = fmt.Sprintf("%s,%s", cluster[0].Addr(), cluster[1].Addr()), "orders"
	pub, sub := p.publisher(t), p.subscriber(t, "billing")

	require.Eventually(t, "the cluster has formed", func() bool { return sub.SubscribeInitialize(p.topic) == nil })
	require.OK(t, pub.Publish(p.topic, keyedMessages("m")...))
	requireInOrder(t, messagesOf(t, sub, p.topic), []string{"m"})

	info, err := (&route{addr: p.url}).jetStream(t).StreamInfo(p.topic)
	require.OK(t, err)
	require.Equal(t, "replicas", info.Config.Replicas, 3)
}
