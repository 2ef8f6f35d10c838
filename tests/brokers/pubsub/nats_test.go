package pubsub_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

// natsJetStream uses watermill-nats' package nats with JetStream. In its package jetstream, closing a subscriber races
// with receiving. As in watermill-nats' own tests, "" means no group.
func natsJetStream(t *testing.T, m mode) pubSub {
	t.Helper()

	in := m.start(t)
	url := servers.Addr(t, "nats")

	grouped := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		t.Helper()

		config := nats.JetStreamConfig{
			SubscribeOptions: []natsgo.SubOpt{natsgo.DeliverAll(), natsgo.AckExplicit()},
			AckAsync:         true,
			DurablePrefix:    group,
		}

		pub, err := watermillnats.NewPublisher(nats.PublisherConfig{URL: url, JetStream: config}, watermill.NopLogger{})
		require.OK(t, err)

		subscribers := 1
		if group != "" {
			subscribers = 2
		}

		sub, err := watermillnats.NewSubscriber(nats.SubscriberConfig{
			URL:              url,
			QueueGroupPrefix: group,
			SubscribersCount: subscribers,
			JetStream:        config,
		}, watermill.NopLogger{})
		require.OK(t, err)

		return connected(t, pub, in(t, sub, group))
	}

	return pubSub{
		features: tests.Features{
			ConsumerGroups:                      true,
			ExactlyOnceDelivery:                 true,
			GuaranteedOrder:                     m.ordered,
			GuaranteedOrderWithSingleSubscriber: m.ordered,
			Persistent:                          true,
			NewSubscriberReceivesOldMessages:    true,
			RequireSingleInstance:               true, // without a group, every subscription has all messages
			ForceShort:                          short,
		},
		create:  withoutGroup(grouped),
		grouped: grouped,
	}
}

func TestNATSJetStream(t *testing.T) {
	t.Parallel()

	natsJetStream(t, sameTransaction).test(t)
}
