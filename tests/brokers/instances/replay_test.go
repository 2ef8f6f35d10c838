package instances_test

import (
	"testing"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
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
		URL:              g.url,
		Unmarshaler:      nats.Unmarshaler{},
		QueueGroupPrefix: "replay",
		JetStream: wmnats.JetStreamConfig{
			DurablePrefix:    "replay",
			SubscribeOptions: []natsgo.SubOpt{natsgo.StartTime(lost.Time)},
		},
	}, running.Log(t))
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, extra.Close()) })

	messages, err := extra.Subscribe(t.Context(), g.topic)
	require.OK(t, err)

	msg := require.Await(t, "a replayed event", messages)
	msg.Ack()
	require.Equal(t, "the first replayed event", msg.UUID, "lost2")
}
