package remedies_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestAMissingConsumerInAnotherProcess(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "ignoring renamed-consumer",
		sections: []string{"docs/warnings.md#a-changed-identity"},
		run:      startTwoProcessesOnOneTopic,
		want:     "map[billing 0:1 billing 1:1 shipping 0:1 shipping 1:1]",
	}})
}

func startTwoProcessesOnOneTopic(t *testing.T, billing *shop) string {
	shipping := billing.newInstance()

	start := func(s *shop, name string) {
		s.pool.SetDuration(t, "Settle", 50*time.Millisecond)
		s.open()
		s.router.AddConsumerHandler(name, "orders", s.source, func(msg *message.Message) error {
			return s.write(msg.Context(), name+" "+string(msg.Payload))
		})
		s.run()
	}

	first, second := newOrder(0), newOrder(1)

	start(billing, "billing")
	billing.deliver(first)
	require.Eventually(t, "the first consumer's record", func() bool {
		return billing.db.Int(t, "SELECT count(*) FROM "+billing.db.Table("inbox_upkeep")+" WHERE duty = 'consumer billing'") == 1
	})

	start(shipping, "shipping")
	shipping.deliver(first)
	shipping.awaitWarning("renamed-consumer")

	billing.deliver(first, second)
	shipping.deliver(first, second)

	return fmt.Sprint(billing.db.Effects(t))
}
