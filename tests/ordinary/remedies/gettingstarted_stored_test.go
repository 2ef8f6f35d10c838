package remedies_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWhatTheInboxStores(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "a retention for the payload of a collision",
		sections: []string{"docs/getting-started.md#what-the-inbox-stores", "docs/rules.md#choose-the-limits"},
		run:      keepACollisionForAYear,
		problem:  "1 payloads",
		want:     "0 payloads",
	}})
}

// keepACollisionForAYear stores a collision under the middleware. A year later, all records have expired.
func keepACollisionForAYear(t *testing.T, s *shop) string {
	s.expected = []string{"id-collision"}
	s.openOrdinary()
	stop := s.start(s.charge)

	order, other := newOrder(0), newOrder(1)
	other.UUID = order.UUID
	s.deliver(order)
	s.deliver(other)
	stop()

	letter := testdb.AwaitDead(t, s.ib, 1)[0]
	s.db.SetDeadAt(t, time.Now().AddDate(-1, 0, 0), letter.Event.ID)

	_, err := s.ib.Purge(t.Context(), 0)
	require.OK(t, err)

	if s.follows {
		later := newShop(t, s.db, true)
		later.openOrdinary(inbox.WithDeadLetterRetention(90 * 24 * time.Hour))
		later.start(later.charge)
		later.deliver(newOrder(2))
		require.Eventually(t, "the letter has expired", func() bool { return s.db.Count(t, "inbox_payloads") == 0 })
	}

	return fmt.Sprint(s.db.Count(t, "inbox_payloads"), " payloads")
}
