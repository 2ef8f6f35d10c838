package metrics_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
)

func TestLagExcludesADelayThatThePublisherAskedFor(t *testing.T) {
	t.Parallel()

	s, broker := newService(t), gochannel.NewGoChannel(gochannel.Config{}, nil)
	sub, err := s.Subscriber("billing", broker)
	requireOK(t, err)
	t.Cleanup(func() { requireOK(t, sub.Close()) })

	delivered, err := sub.Subscribe(t.Context(), "orders")
	requireOK(t, err)

	published := message.NewMessage("018cc251-f400-7000-8000-000000000000", nil) // created on 2024-01-01
	delay.Message(published, delay.Until(time.Now()))
	requireOK(t, broker.Publish("orders", published))

	msg := <-delivered
	_, err = s.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil })(msg)
	requireOK(t, err)
	msg.Ack()

	s.has(t, `inbox_event_lag_seconds{consumer="billing",inbox="inbox"} 1`)

	families, err := s.registry.Gather()
	requireOK(t, err)

	for _, f := range families {
		if lag := f.GetMetric()[0].GetHistogram().GetSampleSum(); f.GetName() == "inbox_event_lag_seconds" && lag > time.Hour.Seconds() {
			t.Errorf("the lag of %.0f s includes the delay", lag)
		}
	}
}
