package cancellations_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// docs/shutdown.md states these times. The inbox's own grace period is too long for the test, so it cannot be added to them.
func TestAPresetWaitsLongerInsteadOfTheGracePeriod(t *testing.T) {
	t.Parallel()

	for broker, c := range map[string]struct {
		subscriber func(url, consumer string) (message.Subscriber, error)
		publisher  func(url string) (message.Publisher, error)
		wait       time.Duration
	}{
		"rabbitmq": {
			func(url, consumer string) (message.Subscriber, error) {
				return amqp.NewDurableSubscriber(url, consumer)
			},
			func(url string) (message.Publisher, error) { return amqp.NewDurablePublisher(url) },
			10 * time.Second,
		},
		"nats": {
			func(url, consumer string) (message.Subscriber, error) {
				return nats.NewDurableSubscriber(url, consumer)
			},
			func(url string) (message.Publisher, error) { return nats.NewDurablePublisher(url) },
			10 * time.Second,
		},
		"kafka": {
			func(url, consumer string) (message.Subscriber, error) {
				return kafka.NewDurableSubscriber(url, consumer)
			},
			func(url string) (message.Publisher, error) { return kafka.NewDurablePublisher(url) },
			5 * time.Second,
		},
	} {
		if !servers.Included(t, broker, "postgres") {
			continue
		}

		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			s := newService(t, wiring{policy: returnsACancellation})
			s.db.SetDuration(t, "Grace", time.Hour)

			calling, cancelledAt := make(chan struct{}), make(chan time.Time, 1)
			s.call = func(ctx context.Context, _ int32) error {
				close(calling)
				<-ctx.Done()
				cancelledAt <- time.Now()

				return ctx.Err()
			}

			sub, err := c.subscriber(servers.Addr(t, broker), s.topic)
			running.CloseLater(t, sub, err)

			pub, err := c.publisher(servers.Addr(t, broker))
			running.CloseLater(t, pub, err)

			stop := s.start(t, sub)
			running.Publish(t, pub, s.topic, message.NewMessage(troubled, nil))
			require.Await(t, "the call", calling)

			began := time.Now()
			stop()

			if waited := require.Await(t, "the cancellation", cancelledAt).Sub(began); waited < c.wait {
				t.Errorf("the handler was cancelled after %s, want %s", waited, c.wait)
			}
		})
	}
}
