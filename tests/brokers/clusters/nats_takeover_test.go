//go:build linux && clusters

package clusters_test

import (
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// replaceWatermill runs several takeovers, because the outcome depends on which nodes answer first.
func (c *natsCluster) replaceWatermill(t *testing.T) {
	for i := range 8 {
		retention, keyed := []natsgo.RetentionPolicy{natsgo.LimitsPolicy, natsgo.InterestPolicy}[i%2], i%4 >= 2

		t.Run(fmt.Sprintf("%s,keyed=%t", retention, keyed), func(t *testing.T) {
			t.Parallel()

			topic := fmt.Sprint("takeover", i)
			_, err := c.js.AddStream(&natsgo.StreamConfig{Name: topic, Replicas: 3, Retention: retention}, natsgo.MaxWait(require.Patience))
			require.OK(t, err)

			old, err := wmnats.NewSubscriber(wmnats.SubscriberConfig{
				URL: c.nodes[i%3].Addr(), QueueGroupPrefix: "billing", JetStream: wmnats.JetStreamConfig{DurablePrefix: "billing"},
			}, nil)
			require.OK(t, err)

			pub, err := nats.NewDurablePublisher(c.nodes[0].Addr())
			require.OK(t, err)

			events, logger := startTraffic(t, pub, old, topic), watermill.NewCaptureLogger()
			opts := []nats.SubscriberOption{nats.WithLogger(logger)}

			if keyed {
				opts = append(opts, nats.WithOrderingKey(func(*message.Message) string { return "all" }))
			}

			for n, node := range c.nodes {
				events.requireFlowing(t)

				if n == 2 { // the last instance starts while the consumer is being replaced
					require.OK(t, old.Close())
				}

				sub, err := nats.NewDurableSubscriber(node.Addr(), "billing", opts...)
				running.CloseLater(t, sub, err)

				messages, err := sub.Subscribe(t.Context(), topic)
				require.OK(t, err)

				go events.receive(messages)
			}

			events.requireFlowing(t)

			goal := events.arrivedInSequence() + 350 // outlasts an unanswered request and the next check
			require.Eventually(t, "events keep arriving", func() bool { return events.arrivedInSequence() >= goal })

			for _, line := range logger.Captured()[watermill.ErrorLogLevel] {
				t.Errorf("a false alarm: %s: %v", line.Msg, line.Err)
			}
		})
	}
}
