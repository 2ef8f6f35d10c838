package natspreset_test

import (
	"testing"

	wmjetstream "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/jetstream"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// The tests follow "Existing durables" in docs/nats.md.

func TestARollbackWorksOnlyWithoutDeliverNew(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})

	old := s.runWatermill(s.topic, natsgo.DeliverNew())
	v := s.start()
	require.OK(t, old.Close())
	require.Eventually(t, "the preset has recreated the durable", func() bool {
		info, err := s.js.ConsumerInfo(s.stream, "billing")

		return err == nil && info.Config.OptStartSeq > 0
	})
	require.OK(t, v.Close())
	require.Eventually(t, "the preset has left", func() bool { return !s.consumer("billing").PushBound })
	s.publish("during the rollback")

	rollBack := func(opts ...natsgo.SubOpt) (<-chan *message.Message, error) {
		sub, err := wmnats.NewSubscriberWithNatsConn(s.conn, wmnats.SubscriberSubscriptionConfig{
			QueueGroupPrefix: "billing", Unmarshaler: nats.Unmarshaler{},
			JetStream: wmnats.JetStreamConfig{DurablePrefix: "billing", SubscribeOptions: opts},
		}, nil)
		require.OK(t, err)

		return sub.Subscribe(t.Context(), s.topic)
	}

	_, err := rollBack(natsgo.DeliverNew())
	require.ErrorNames(t, err, "deliver policy")

	messages, err := rollBack()
	require.OK(t, err)
	clients.RequireNext(t, messages, "during the rollback")
}

func TestASecondSwitchFromTheJetStreamPackage(t *testing.T) {
	t.Parallel()

	for name, deleted := range map[string]bool{"repeats events": false, "repeats none once the consumer is deleted": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			d := newDeployment(t, oldVersion{group: "billing", pull: wmjetstream.GroupedConsumer("billing")}, false)
			d.run("+new1, -new1 +old1")

			if deleted {
				require.OK(t, d.js.DeleteConsumer(d.stream, d.presetConsumer()))
			}

			d.run("+new2, -old1")
			require.Equal(t, "the preset has repeated events", len(d.repeated(isAny)) > 0, !deleted)
		})
	}
}
