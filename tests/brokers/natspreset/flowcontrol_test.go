package natspreset_test

import (
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// With flow control, the server stops delivering after about 2 MiB unless the subscriber answers its requests.
func TestAConsumerWithFlowControlKeepsDelivering(t *testing.T) {
	t.Parallel()

	const size, messages = 256 << 10, 24

	for name, opts := range map[string][]nats.SubscriberOption{
		"without an ordering key": nil,
		"with an ordering key":    {oneKey},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := withStream(t, natsgo.StreamConfig{})

			s.createConsumer(natsgo.ConsumerConfig{
				Durable: "billing", DeliverSubject: natsgo.NewInbox(), FilterSubject: s.topic, AckPolicy: natsgo.AckExplicitPolicy,
				FlowControl: true, Heartbeat: time.Second,
			})

			v := s.start(opts...)

			for _, id := range running.Numbered("event %d", messages) {
				_, err := s.js.Publish(s.topic, make([]byte, size), natsgo.MsgId(id))
				require.OK(t, err)
				v.handle(id)
			}

			require.Equal(t, "flow control", s.consumer("billing").Config.FlowControl, true)
			v.requireNoErrors()
		})
	}
}
