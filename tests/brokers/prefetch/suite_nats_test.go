package prefetch_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

// suiteOnNATS uses no group if the suite asks for none, as Watermill's own tests do. Then each subscription receives
// all messages.
func suiteOnNATS(t *testing.T, ordered bool, opts ...nats.SubscriberOption) {
	t.Helper()

	url := servers.Addr(t, "nats")

	grouped := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		t.Helper()

		config := wmnats.JetStreamConfig{
			AutoProvision:    true,
			SubscribeOptions: []natsgo.SubOpt{natsgo.DeliverAll(), natsgo.AckExplicit()},
			AckAsync:         true,
			DurablePrefix:    group,
		}

		pub, err := watermillnats.NewPublisher(wmnats.PublisherConfig{URL: url, JetStream: config}, watermill.NopLogger{})
		require.OK(t, err)

		sub, err := nats.NewSubscriber(wmnats.SubscriberConfig{
			URL:              url,
			QueueGroupPrefix: group,
			CloseTimeout:     3 * time.Second, // TestMessageCtx closes the subscriber with an unacked message
			JetStream:        config,
		}, watermill.NopLogger{}, opts...)
		require.OK(t, err)

		return pub, closing(t, pub, sub)
	}

	ungrouped := func(t *testing.T) (message.Publisher, message.Subscriber) {
		t.Helper()

		return grouped(t, "")
	}

	tests.TestPubSub(t, tests.Features{
		ConsumerGroups:                      true,
		GuaranteedOrder:                     ordered,
		GuaranteedOrderWithSingleSubscriber: ordered,
		Persistent:                          true,
		NewSubscriberReceivesOldMessages:    true,
		RequireSingleInstance:               true,
		ForceShort:                          short,
	}, ungrouped, grouped)
}

func TestUniversalSuiteOnNATS(t *testing.T) {
	t.Parallel()

	t.Run("without order", func(t *testing.T) {
		t.Parallel()
		suiteOnNATS(t, false)
	})

	if !running.All() { // each of these ways is tested with one broker
		return
	}

	t.Run("in the order of a key", func(t *testing.T) {
		t.Parallel()
		suiteOnNATS(t, true, nats.WithOrderingKey(byPayload))
	})
	t.Run("one at a time", func(t *testing.T) {
		t.Parallel()
		suiteOnNATS(t, true, nats.WithPrefetch(1))
	})
}
