package cancellations_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// docs/shutdown.md states these times. The inbox's own grace period is too long for the test, so it cannot be added to them.
func TestAPresetWaitsLongerInsteadOfTheGracePeriod(t *testing.T) {
	t.Parallel()

	for broker, wait := range map[string]time.Duration{"rabbitmq": 10 * time.Second, "nats": 10 * time.Second, "kafka": 5 * time.Second} {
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

			preset := clients.PresetOf(t, broker)
			sub, pub := preset.Subscriber(t, s.topic), preset.Publisher(t)

			stop := s.start(t, sub)
			running.Publish(t, pub, s.topic, message.NewMessage(troubled, nil))
			require.Await(t, "the call", calling)

			began := time.Now()
			stop()

			if waited := require.Await(t, "the cancellation", cancelledAt).Sub(began); waited < wait {
				t.Errorf("the handler was cancelled after %s, want %s", waited, wait)
			}
		})
	}
}
