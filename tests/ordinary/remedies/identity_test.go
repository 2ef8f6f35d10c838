package remedies_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestIdentity(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "an id function for each producer",
		sections: []string{"docs/identity.md#where-is-your-id"},
		run:      identifyThreeProducers,
		problem:  "1 effects, 0 repeated, 10 poisoned",
		want:     "10 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "a stored id",
		sections: []string{"docs/identity.md#where-is-your-id"},
		run:      republishWithStoredID,
		problem:  "9 effects, 1 repeated, 0 poisoned",
		want:     "9 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "new messages instead of copies",
		sections: []string{"docs/identity.md#copies-of-a-message"},
		run:      publishTwoNewParcels,
		want:     "16 parcels",
	}, {
		name:     "a former time",
		sections: []string{"docs/renaming.md#changing-the-identity"},
		run:      addEventTime,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "a split handler",
		sections: []string{"docs/renaming.md#changing-the-identity"},
		run:      splitBilling,
		problem:  "9 effects, 0 repeated, 0 poisoned",
		want:     "10 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "CloudEvents beside an id function",
		sections: []string{"docs/identity.md#where-is-your-id"},
		run:      republishCloudEvent,
		problem:  "9 effects, 1 repeated, 0 poisoned",
		want:     "9 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "recovering messages without an id",
		sections: []string{"docs/identity.md#messages-without-an-id"},
		run:      recoverRefused(inbox.WithEventID(eventid.Header("missing")), "no-event-id"),
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     "8 effects, 0 repeated, 8 poisoned",
	}, {
		name:     "recovering a refused backlog",
		sections: []string{"docs/retention.md#late-redeliveries"},
		run:      recoverRefused(inbox.WithRefuseOlderThan(time.Hour)),
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     "8 effects, 0 repeated, 8 poisoned",
	}})
}

func identifyThreeProducers(_ *testing.T, s *shop) string {
	ids := []func(*message.Message) string{eventid.Header("Idempotency-Key"), eventid.JSON("meta", "id")}
	if s.follows {
		ids = append(ids, eventid.Header("event_id"), func(msg *message.Message) string { return msg.UUID })
	}

	s.open(inbox.WithEventID(ids...))
	s.start(s.charge)
	s.day()

	for range 2 {
		s.deliver(message.NewMessage(watermill.NewUUID(), []byte(`{"meta":{"id":7}}`)))

		republished := newOrder(orders)
		republished.Metadata.Set("event_id", "stored")
		s.deliver(republished)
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
			parcels[i] = message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), msg.Payload)
		}

		return s.events.Publish("parcels", parcels...)
	})
	s.day()
	require.Eventually(t, "the parcels are out", func() bool { return s.broker.Distinct("parcels") >= 2*orders })

	return fmt.Sprintf("%d parcels", s.broker.Distinct("parcels"))
}

func addEventTime(t *testing.T, s *shop) string {
	t.Helper()
	s.open()
	s.start(s.charge)

	handled := s.day()
	placedAt := time.Now()

	next := s.newInstance()
	next.open(
		inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return placedAt, true }),
		inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.Time = time.Time{}

			return ev, s.follows
		}))
	next.start(next.charge)
	next.deliver(handled...)

	return next.summary()
}

func splitBilling(t *testing.T, s *shop) string {
	t.Helper()
	s.open()

	stop := s.start(s.charge)
	handled := s.day()

	stop()

	// This order is published while no version runs, so only the queues that already exist receive it.
	between := newOrder(orders)

	queues := map[string][]*message.Message{"invoicing": {between}}
	if s.follows {
		queues["shipping"] = slices.Concat(handled, queues["invoicing"])
	}

	next := s.newInstance()
	next.open(formerly("billing"))

	sources := map[string]running.Broker{"invoicing": running.NewBroker(), "shipping": running.NewBroker()}
	for part, source := range sources {
		next.router.AddConsumerHandler(part, "orders", source, next.troubled(func(msg *message.Message) error {
			return next.write(msg.Context(), part+string(msg.Payload))
		}))
	}

	next.run()

	for part, source := range sources {
		next.source = source
		next.deliver(queues[part]...)
	}

	return next.summary()
}

func republishCloudEvent(_ *testing.T, s *shop) string {
	opts := []inbox.Option{inbox.WithEventID(func(msg *message.Message) string { return msg.UUID })}
	if s.follows {
		opts = append(opts, inbox.WithKnownProducers())
	}

	s.open(opts...)
	s.start(s.charge)
	s.day()

	for range 2 {
		msg := newOrder(orders)
		msg.Metadata = message.Metadata{"ce_id": "7", "ce_source": "/shop", "ce_specversion": "1.0"}
		s.deliver(msg)
	}

	return s.summary()
}

// recoverRefused lets an option poison a backlog, and republishes the poisoned copies to the next version.
func recoverRefused(refusal inbox.Option, warnings ...string) func(*testing.T, *shop) string {
	return func(t *testing.T, s *shop) string {
		t.Helper()

		placedAt := time.Now().Add(-48 * time.Hour)
		timed := inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return placedAt, true })

		s.expected = warnings
		s.open(timed, refusal)
		stop := s.start(s.charge)
		s.deliverInTurn(newOrders(orders)...)
		stop()

		next := s.newInstance()
		if s.follows {
			next.open(timed)
		} else {
			next.open(timed, refusal)
		}

		next.start(next.charge)
		next.deliver(s.broker.On("poison")...)

		return s.summary()
	}
}

// formerly returns the option with which every consumer had this name before.
func formerly(consumer string) inbox.Option {
	return inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.Consumer = consumer

		return ev, true
	})
}
