package remedies_test

import (
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestAnEventOnTwoTopics(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "business key",
		sections: []string{"docs/identity.md#sources"},
		run:      chargeFromTwoTopics,
		problem:  "2 effects, 0 repeated, 0 poisoned, 2 charges",
		want:     "2 effects, 0 repeated, 0 poisoned, 1 charges",
	}})
}

func chargeFromTwoTopics(t *testing.T, s *shop) string {
	charge := s.createCharges()

	s.open(fixture.Source("shop"))

	topics := map[string]running.Broker{"orders": running.NewBroker(), "rush-orders": running.NewBroker()}
	for topic, source := range topics {
		s.router.AddConsumerHandler("billing-"+topic, topic, source, func(msg *message.Message) error {
			if err := charge(msg); err != nil {
				return err
			}

			return s.write(msg.Context(), topic)
		})
	}

	s.run()

	order := newOrder(0)
	for _, source := range topics {
		source.Deliver(t, order.Copy(), order.Copy())
	}

	return fmt.Sprintf("%s, %d charges", s.summary(), s.db.Count(t, "charges"))
}
