package remedies_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestSwitchingToTimeOrderedIDs(t *testing.T) {
	t.Parallel()

	placedAt := time.Now()

	follow(t, []remedy{{
		name:     "beside old duplicates",
		sections: []string{"docs/identity.md#time-ordered-ids"},
		run:      switchIDs(),
		problem:  "13 effects, 8 repeated, 0 poisoned",
		want:     "13 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "with an event time",
		sections: []string{"docs/identity.md#time-ordered-ids"},
		run:      switchIDs(inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return placedAt, true })),
		want:     "13 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "with an age limit",
		sections: []string{"docs/identity.md#time-ordered-ids"},
		run: func(t *testing.T, s *shop) string {
			s.expected = []string{"untimed-id"}

			return switchIDs(inbox.WithRefuseOlderThan(time.Hour))(t, s)
		},
		want: "12 effects, 0 repeated, 1 poisoned",
	}, {
		name:     "with partitions",
		sections: []string{"docs/identity.md#time-ordered-ids"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      switchIDs(inbox.WithPartitioning(24 * time.Hour)),
		want:     "13 effects, 0 repeated, 0 poisoned",
	}})
}

// switchIDs handles a day of random ids, and then their duplicates together with events that have time-ordered ids.
func switchIDs(opts ...inbox.Option) func(*testing.T, *shop) string {
	return func(t *testing.T, s *shop) string {
		t.Helper()
		s.open(opts...)
		s.start(s.charge)

		all := s.day()
		if !s.follows {
			for _, msg := range all {
				msg.UUID = watermill.NewULID()
			}
		}

		all = append(all, timeOrderedOrders(t)...)
		s.deliver(all...)
		s.deliver(all...)

		return s.summary()
	}
}

// timeOrderedOrders returns an order from each kind of producer on the page, and an order from an old backlog.
func timeOrderedOrders(t *testing.T) []*message.Message {
	t.Helper()

	marshaled, err := cqrs.JSONMarshaler{NewUUID: watermill.NewULID}.Marshal(orders)
	require.OK(t, err)

	key := inbox.KeyOf(inbox.Event{ID: marshaled.UUID})
	require.Equal(t, "the key begins with a time", key[0] < 0x80, true)

	stored := newOrder(orders + 1)
	stored.Metadata.Set("event_id", watermill.NewULID())

	return []*message.Message{
		marshaled,
		stored,
		message.NewMessage(watermill.NewULID(), []byte("ULID")),
		message.NewMessage(uuid.Must(uuid.NewV7()).String(), []byte("UUIDv7")),
		message.NewMessage("017f22e2-79b0-7cc3-98c4-dc0c0c07398f", []byte("from 2022")),
	}
}
