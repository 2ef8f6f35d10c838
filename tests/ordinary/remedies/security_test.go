package remedies_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestSecurity(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "separating producers",
		sections: []string{"docs/security.md#trust-in-producers"},
		run:      separateTwoProducersOfOneID,
		problem:  "1 effects, 0 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}})
}

func separateTwoProducersOfOneID(t *testing.T, s *shop) string {
	s.open()

	partner := s.source
	if s.follows {
		partner = running.NewBroker()
		s.router.AddConsumerHandler("partner-billing", "partner-orders", partner, s.charge)
	}

	s.startCalm(s.charge)

	own := newOrder(0)
	foreign := newOrder(1)
	foreign.UUID = own.UUID

	partner.Deliver(t, foreign)
	s.deliver(own)

	return s.summary()
}
