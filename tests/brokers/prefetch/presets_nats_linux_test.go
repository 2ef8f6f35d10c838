//go:build linux && !sharedservers

package prefetch_test

import (
	"fmt"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestNATSPresetReplicatesItsStreamInACluster(t *testing.T) {
	t.Parallel()

	cluster := servers.NewNATSCluster(t.TempDir(), t.TempDir(), t.TempDir())
	for _, server := range cluster {
		servers.StartPrivate(t, server)
	}

	p := directPreset(t, "nats")
	p.URL, p.topic = fmt.Sprintf("%s,%s", cluster[0].Addr(), cluster[1].Addr()), "orders"
	pub, sub := p.Publisher(t), p.subscriber(t, "billing")

	require.Eventually(t, "the cluster has formed", func() bool { return sub.SubscribeInitialize(p.topic) == nil })
	require.OK(t, pub.Publish(p.topic, keyedMessages("m")...))
	clients.RequireNext(t, messagesOf(t, sub, p.topic), "m")

	info, err := (&route{addr: p.URL}).jetStream(t).StreamInfo(p.topic)
	require.OK(t, err)
	require.Equal(t, "replicas", info.Config.Replicas, 3)
}
