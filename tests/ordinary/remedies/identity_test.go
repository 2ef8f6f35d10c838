package remedies_test

import (
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestIdentity(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:    "an id function for each producer",
		page:    "docs/identity.md",
		quotes:  []string{"`WithEventID` replaces the default for all handlers, so list every producer's id."},
		run:     identifyTwoProducers,
		problem: "1 effects, 0 repeated, 8 poisoned",
		want:    "9 effects, 0 repeated, 0 poisoned",
	}, {
		name:    "a stored id",
		page:    "docs/identity.md",
		quotes:  []string{"Store an id with the event, and copy it to the metadata `event_id`"},
		run:     republishWithStoredID,
		problem: "9 effects, 1 repeated, 0 poisoned",
		want:    "9 effects, 0 repeated, 0 poisoned",
	}, {
		name:   "new messages instead of copies",
		page:   "docs/id-formats.md",
		quotes: []string{"Create each output with `message.NewMessage`, a new UUID and the handler's context."},
		run:    publishTwoNewParcels,
		want:   "16 parcels",
	}})
}

func identifyTwoProducers(_ *testing.T, s *shop) string {
	ids := []func(*message.Message) string{eventid.Header("Idempotency-Key"), eventid.JSON("meta", "id")}
	if s.follows {
		ids = append(ids, func(msg *message.Message) string { return msg.UUID })
	}

	s.open(inbox.WithEventID(ids...))
	s.start(s.charge)
	s.day()

	for range 2 {
		s.deliver(message.NewMessage(watermill.NewUUID(), []byte(`{"meta":{"id":7}}`)))
	}

	return s.summary()
}

func republishWithStoredID(_ *testing.T, s *shop) string {
	s.open()
	s.start(s.charge)
	s.day()

	stored := watermill.NewUUID()

	for range 2 {
		msg := newOrder(orders)
		if s.follows {
			msg.Metadata.Set("event_id", stored)
		}

		s.deliver(msg)
	}

	return s.summary()
}

func publishTwoNewParcels(t *testing.T, s *shop) string {
	t.Helper()
	s.open()
	s.start(func(msg *message.Message) error {
		parcels := make([]*message.Message, 2)
		for i := range parcels {
			parcels[i] = message.NewMessage(watermill.NewUUID(), msg.Payload)
			parcels[i].SetContext(msg.Context())
		}

		return s.events.Publish("parcels", parcels...)
	})
	s.day()
	require.Eventually(t, "the parcels are out", func() bool { return s.broker.distinct("parcels") >= 2*orders })

	return fmt.Sprintf("%d parcels", s.broker.distinct("parcels"))
}
