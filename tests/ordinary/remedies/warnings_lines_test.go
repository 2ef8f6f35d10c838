package remedies_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestTheLineOfAChangedSetting(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "a new source for the same events",
		sections: []string{"docs/warnings.md#a-changed-identity"},
		run:      sourceChange{source: "sales"}.run,
		problem:  "2 effects, 1 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "an option that keeps the source",
		sections: []string{"docs/warnings.md#a-changed-identity"},
		run:      sourceChange{source: "orders"}.run,
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "a new source for reused ids",
		sections: []string{"docs/warnings.md#a-changed-identity"},
		run:      sourceChange{source: "orders-2", reusesIDs: true}.run,
		problem:  "2 effects, 0 repeated, 0 poisoned",
		want:     "3 effects, 0 repeated, 0 poisoned",
	}})
}

// sourceChange is a deployment that adds WithSource. Its owner reads the warning, and deploys again.
type sourceChange struct {
	source    string
	reusesIDs bool
}

func (c sourceChange) run(t *testing.T, s *shop) string {
	const fix = "WithFormerIdentity for this consumer, unless new events can reuse old ids"

	before := newOrder(0)
	between := newOrder(1)
	opts := []inbox.Option{fixture.Source(c.source)}

	s.deployUntilRegistered(before)
	changed := s.deployUntilRegistered(between, opts...)
	changed.awaitWarning("changed-setting")
	require.Equal(t, "lines with the fix", len(changed.log.Warnings(fix)), 1)

	isAdvised := !c.reusesIDs
	if s.follows == isAdvised {
		opts = append(opts, inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.Source = "orders"

			return ev, ev.Consumer == "billing"
		}))
	}

	s.open(opts...)

	findings, err := s.ib.Check(t.Context())
	require.OK(t, err)
	require.ErrorNames(t, fmt.Errorf("findings: %+v", findings), fix, "#changed-setting")

	if c.reusesIDs {
		before.Payload = []byte("2")
	}

	s.start(s.charge)
	s.deliver(before, between)

	return s.summary()
}

// deployUntilRegistered runs another instance until it has handled the order and recorded its settings.
func (s *shop) deployUntilRegistered(order *message.Message, opts ...inbox.Option) *shop {
	other := newShop(s.t, s.db, false)
	other.pool.SetDuration(s.t, "Settle", 50*time.Millisecond)
	other.open(opts...)

	query := "SELECT last_error FROM " + s.db.Table("inbox_upkeep") + " WHERE duty = 'consumer billing'"
	previous := s.db.Lines(s.t, query)

	stop := other.start(other.charge)
	other.deliver(order)
	require.Eventually(s.t, "the consumer's record", func() bool { return !slices.Equal(s.db.Lines(s.t, query), previous) })
	stop()

	return other
}

func TestTheLineOfAFailureAfterAnAck(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "the poison copy and the producer's copy",
		sections: []string{"docs/warnings.md#lost-work"},
		run:      republishBesideAPoisonCopy,
		problem:  "1 effects, 1 repeated, 0 poisoned",
		want:     "1 effects, 0 repeated, 0 poisoned",
	}})
}

// ackDeliveredAndFail returns a handler that acks the delivered message instead of its parameter, as a closure in a
// loop can.
func (s *shop) ackDeliveredAndFail() message.NoPublishHandlerFunc {
	var delivered atomic.Pointer[message.Message]

	s.router.AddMiddleware(beforeEachCall(delivered.Store))

	return func(*message.Message) error {
		delivered.Load().Ack()

		return errFirstAttempt
	}
}

func republishBesideAPoisonCopy(t *testing.T, s *shop) string {
	order := newOrder(0)

	old := s.openCareless()
	stop := old.start(old.ackDeliveredAndFail())
	old.deliver(order)
	require.Eventually(t, "the poison copy", func() bool { return old.broker.Distinct("poison") == 1 })
	stop()
	require.Equal(t, "lines that mention the copy", len(old.log.Warnings("lost-after-ack")), 1)

	s.open()
	s.start(s.charge)
	s.deliver(old.broker.On("poison")...)
	require.Equal(t, "effects of the copy", len(s.db.Effects(t)), 1)

	if !s.follows {
		order.UUID = "another id"
	}

	s.deliver(order)

	return s.summary()
}
