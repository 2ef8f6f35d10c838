//go:build linux && clusters

package clusters_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

//nolint:paralleltest // one cluster at a time
func TestNATSClusterElectionPoisonsNoCommittedEvent(t *testing.T) {
	c := startNATSCluster(t)
	url, _ := c.addresses()

	sub, err := nats.NewDurableSubscriber(url, "mailing")
	running.CloseLater(t, sub, err)

	pub, err := nats.NewDurablePublisher(url)
	running.CloseLater(t, pub, err)

	arrived := running.Collect(t, sub, "receipts")
	leader := c.awaitLeaderOf(t, "receipts")
	require.OK(t, leader.Kill())

	fixture.RequireOutputsSurvive(t, pub, "receipts", func() func() []*message.Message {
		require.OK(t, leader.Start(t.Context()))

		return arrived
	})
}
