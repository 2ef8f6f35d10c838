package remedies_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestIdentitiesInWarnings(t *testing.T) {
	t.Parallel()

	formerlyTheTopic := inbox.WithFormerIdentity(func(msg *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.Source = message.SubscribeTopicFromCtx(msg.Context())

		return ev, true
	})

	follow(t, []remedy{{
		name:     "a new source for a recreated topic",
		sections: []string{"docs/warnings.md#lines-about-kafka", "docs/warnings.md#other-lines-about-nats"},
		run:      reuseAnOffset(),
		problem:  "2 effects, 0 repeated, 0 poisoned",
		want:     "3 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "the old source for other topics",
		sections: []string{"docs/warnings.md#lines-about-kafka"},
		run:      reuseAnOffset(fixture.Source("orders-2")),
		problem:  "3 effects, 1 repeated, 0 poisoned",
		want:     "3 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "no former identity for a recreated topic",
		sections: []string{"docs/warnings.md#lines-about-kafka"},
		run:      reuseAnOffset(inbox.WithSource(sourceAfterRecreatingOrders), formerlyTheTopic),
		problem:  "2 effects, 0 repeated, 0 poisoned",
		want:     "3 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "no-event-id",
		sections: []string{"docs/warnings.md#no-event-id"},
		run:      keepTheDefaultIDsInUse,
		problem:  "3 effects, 2 repeated, 0 poisoned",
		want:     "3 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "changed-identity",
		sections: []string{"docs/warnings.md#changed-identity"},
		run:      changeTheIDUnderASubscriber,
		problem:  "1 effects, 1 repeated, 0 poisoned",
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "undoing a changed setting",
		sections: []string{"docs/warnings.md#a-changed-identity"},
		run:      undoAChangedSource,
		problem:  "2 effects, 1 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "own-copy",
		sections: []string{"docs/warnings.md#own-copy"},
		run:      postponeBesideAnotherHandler,
		problem:  "2 effects, 1 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}})
}

func sourceAfterRecreatingOrders(msg *message.Message) string {
	topic := message.SubscribeTopicFromCtx(msg.Context())
	if topic == "orders" {
		return "orders-2"
	}

	return topic
}

// reuseAnOffset delivers a new order at an old order's offset, as a recreated topic or stream does. Another topic
// redelivers a refund. A service that does not follow the advice has the mistaken options.
func reuseAnOffset(mistaken ...inbox.Option) func(*testing.T, *shop) string {
	return func(t *testing.T, s *shop) string {
		serve := func(service *shop, order string, opts ...inbox.Option) {
			refunds := running.NewBroker()

			service.open(opts...)
			service.router.AddConsumerHandler("refunding", "refunds", refunds, service.charge)
			stop := service.start(service.charge)
			service.deliver(message.NewMessage("orders/0/0", []byte(order)))
			refunds.Deliver(t, message.NewMessage("refunds/0/0", []byte("refund")))
			stop()
		}

		serve(newShop(t, s.db, false), "old order")

		opts := mistaken
		if s.follows {
			opts = []inbox.Option{inbox.WithSource(sourceAfterRecreatingOrders)}
		}

		s.expected = []string{"changed-setting"}
		serve(s, "new order", opts...)

		return s.summary()
	}
}

func keepTheDefaultIDsInUse(_ *testing.T, s *shop) string {
	handled := []*message.Message{newOrder(0), newOrder(1), newOrder(2)}
	handled[0].Metadata = message.Metadata{"event_id": "first", "ce_id": "unused"}
	handled[1].Metadata = message.Metadata{"ce_id": "second"}

	old := s.openCareless()
	stop := old.start(old.charge)
	old.deliver(handled...)
	stop()

	uuid := func(msg *message.Message) string { return msg.UUID }

	ids := inbox.WithEventID(uuid)
	if s.follows {
		ids = inbox.WithEventID(eventid.Header("event_id"), eventid.Header("ce_id"), uuid)
	}

	s.expected = []string{"changed-setting"}
	s.open(ids)
	s.start(s.charge)
	s.deliver(handled...)

	return s.summary()
}

func changeTheIDUnderASubscriber(t *testing.T, s *shop) string {
	order := newOrder(0)
	order.Metadata.Set("reference", "first")

	serve := func(service *shop, opts ...inbox.Option) {
		service.open(opts...)
		queue := service.subscribeAsConsumer("billing", "invoice")
		stop := service.run()
		queue.Deliver(t, order.Copy())
		s.db.AwaitEmptyQueue(t)
		stop()
	}

	formerlyTheUUID := inbox.WithFormerIdentity(func(msg *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.ID = msg.UUID

		return ev, s.follows
	})

	serve(newShop(t, s.db, false))
	serve(s, inbox.WithEventID(eventid.Header("reference")), formerlyTheUUID)

	return s.summary()
}

func undoAChangedSource(t *testing.T, s *shop) string {
	both := []*message.Message{newOrder(0), newOrder(1)}

	for i, source := range []string{"orders", "mistake"} {
		old := newShop(t, s.db, false)
		old.open(fixture.Source(source))
		stop := old.start(old.charge)
		old.deliver(both[i])
		stop()
	}

	s.open(inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.Source = "mistake"

		return ev, s.follows
	}))
	s.start(s.charge)
	s.deliver(both...)

	return s.summary()
}

func postponeBesideAnotherHandler(t *testing.T, s *shop) string {
	isCopy := func(msg *message.Message) bool { return msg.Metadata.Get("postponed") != "" }
	parcels := running.NewBroker()

	s.open()
	s.router.AddConsumerHandler("shipping", "orders", parcels, func(msg *message.Message) error {
		if s.follows && isCopy(msg) {
			return nil
		}

		return s.write(msg.Context(), "parcel")
	})
	s.start(func(msg *message.Message) error {
		if isCopy(msg) {
			return s.charge(msg)
		}

		later := msg.CopyWithContext()
		later.UUID = watermill.NewUUID()
		later.Metadata.Set("event_id", later.UUID)
		later.Metadata.Set("postponed", "once")

		return s.events.Publish("orders", later)
	})

	order := newOrder(0)
	order.Metadata.Set("event_id", "first")
	s.deliver(order)
	parcels.Deliver(t, order.Copy())

	for _, later := range s.broker.On("orders") {
		s.deliver(later)
		parcels.Deliver(t, later.Copy())
	}

	return s.summary()
}
