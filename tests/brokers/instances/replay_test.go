package instances_test

import (
	"testing"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// The extra instance has the configuration of "Backups and failover" in docs/retention.md.
func TestAnExtraInstanceReplaysANATSStreamFromATime(t *testing.T) {
	t.Parallel()

	g := newNATSGroup(t)
	g.start(quick)
	g.publish("kept", 1)
	g.publish("lost", 1)
	g.awaitAllBut(0)

	lost, err := g.js.GetMsg(g.topic, 2)
	require.OK(t, err)

	extra, err := nats.NewSubscriber(wmnats.SubscriberConfig{
		URL:              g.preset.URL,
		Unmarshaler:      nats.Unmarshaler{},
		QueueGroupPrefix: "replay",
		JetStream: wmnats.JetStreamConfig{
			DurablePrefix:    "replay",
			SubscribeOptions: []natsgo.SubOpt{natsgo.StartTime(lost.Time)},
		},
	}, running.Log(t))
	running.CloseLater(t, extra, err)

	clients.RequireNext(t, clients.Subscribe(t, extra, g.topic), "lost2")
}
