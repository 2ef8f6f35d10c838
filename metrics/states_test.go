package metrics_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/metrics"
)

func TestConsumerHasAStateAndCountersBeforeItsFirstMessage(t *testing.T) {
	t.Parallel()

	s := newService(t)
	ib, err := inbox.New(s.db, inbox.SQLite)
	requireOK(t, err)

	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(ib.Middleware)
	router.AddPlugin(ib.Plugin)
	router.AddConsumerHandler("billing", "orders", gochannel.NewGoChannel(gochannel.Config{}, nil), func(*message.Message) error { return nil })

	ended := make(chan error, 1)

	go func() { ended <- router.Run(t.Context()) }()

	s.awaitBilling(t, inbox.HealthOK)
	s.has(t, `
		inbox_consumer_state{consumer="billing",inbox="inbox",state="healthy"} 1
		inbox_failures_total{consumer="billing",inbox="inbox"} 0
		inbox_scales_to_zero{inbox="inbox"} 0`)

	requireOK(t, s.MarkConsumer(t.Context(), "billing", inbox.MarkScalesToZero, inbox.Attribution{}))
	requireOK(t, s.Pause(t.Context(), "of-another-service"))
	requireOK(t, router.Close())
	requireOK(t, <-ended)
	s.awaitBilling(t, inbox.HealthIdle)
	s.has(t, `
		inbox_consumer_state{consumer="billing",inbox="inbox",state="idle"} 1
		inbox_scales_to_zero{inbox="inbox"} 1`)
}

func (s *service) awaitBilling(t *testing.T, state inbox.HealthState) {
	t.Helper()

	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		h, err := s.Health(t.Context(), 0)
		requireOK(t, err)

		if len(h.Consumers) > 0 && h.Consumers[0].Consumer == "billing" && h.Consumers[0].State == state {
			return
		}
	}

	t.Fatalf("billing is not %s", state)
}

func TestConsumersBeyondTheBoundShareTheirStates(t *testing.T) {
	t.Parallel()

	s := newService(t, metrics.WithMaxConsumers(1))
	for _, consumer := range []string{"a", "b", "c"} {
		requireOK(t, s.Pause(t.Context(), consumer))
	}

	s.has(t, `inbox_consumer_state{consumer="other",inbox="inbox",state="paused"} 1`)
}
