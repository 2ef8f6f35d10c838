package remedies_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestIgnoredEvents(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "a filter in front of the inbox",
		sections: []string{"docs/recipes.md#skip-ignored-events"},
		run:      filterBesideASecondHandler,
		problem:  "map[0:1 audit:1], 5 records",
		want:     "map[0:1 audit:1], 2 records",
	}, {
		name:     "a filter that passes a tombstone",
		sections: []string{"docs/kafka.md#tombstones"},
		run:      filterBesideATombstone,
		want:     "map[delete:1], 1 records",
	}, {
		name:     "a filter for a CQRS handler",
		sections: []string{"docs/recipes.md#skip-ignored-events", "docs/recipes.md#cqrs"},
		run:      filterForACQRSHandler,
		problem:  "map[billing:1], 4 records",
		want:     "map[billing:1], 1 records",
	}, {
		name:     "a filter for a CQRS group",
		sections: []string{"docs/recipes.md#skip-ignored-events"},
		run:      filterForACQRSGroup,
		problem:  "map[billing:1 refunds:1], 5 records",
		want:     "map[billing:1 refunds:1], 2 records",
	}})

	follow(t, []remedy{{
		name:     "no filter under AddHandler",
		sections: []string{"docs/recipes.md#skip-ignored-events"},
		run:      ignoreUnderAddHandler,
		problem:  "map[0:1], 1 records, warnings: [no-transaction]",
		want:     "map[0:1], 1 records, warnings: []",
	}, {
		name:     "no filter under cqrsinbox",
		sections: []string{"docs/recipes.md#skip-ignored-events"},
		run:      ignoreUnderCQRSInbox,
		problem:  "map[billing:1], 1 records, warnings: [no-transaction]",
		want:     "map[billing:1], 1 records, warnings: []",
	}, {
		name:     "no filter under Subscriber",
		sections: []string{"docs/recipes.md#skip-ignored-events"},
		run:      ignoreUnderSubscriber,
		problem:  "map[0:1], 4 records",
		want:     "map[0:1], 4 records",
	}})
}

func isNoOrder(msg *message.Message) bool {
	isTombstone := len(msg.Payload) == 0

	return !isTombstone && msg.Metadata.Get("name") != "OrderPlaced"
}

func newEventOfType(name string) *message.Message {
	msg := newOrder(0)
	msg.Metadata.Set("name", name)

	return msg
}

// addFilter puts a filter for "billing" behind FailuresOnly.
func (s *shop) addFilter(ignores func(*message.Message) bool) {
	s.middlewares = slices.Insert(s.middlewares, 1, skip("billing", ignores))
}

// deliverAmongOthers delivers each event twice, among three events of another type.
func (s *shop) deliverAmongOthers(events ...*message.Message) string {
	for range 3 {
		events = append(events, newEventOfType("ParcelSent"))
	}

	s.deliver(events...)
	s.deliver(events...)
	s.db.AwaitEmptyQueue(s.t)

	return fmt.Sprint(s.db.Effects(s.t), ", ", s.db.Count(s.t, "inbox"), " records")
}

func filterBesideASecondHandler(t *testing.T, s *shop) string {
	s.open()

	if s.follows {
		s.addFilter(isNoOrder)
	}

	s.router.AddMiddleware(s.middlewares...)
	s.middlewares = nil

	billing := s.router.AddConsumerHandler("billing", "orders", s.source, s.charge)
	if !s.follows {
		billing.AddMiddleware(skip("billing", isNoOrder))
	}

	audited := running.NewBroker()
	s.router.AddConsumerHandler("audit", "orders", audited, func(msg *message.Message) error { return s.write(msg.Context(), "audit") })
	s.run()
	audited.Deliver(t, newEventOfType("ParcelSent"))

	return s.deliverAmongOthers(newOrder(0))
}

func filterBesideATombstone(_ *testing.T, s *shop) string {
	s.open()
	s.addFilter(isNoOrder)
	s.startCalm(func(msg *message.Message) error { return s.write(msg.Context(), "delete") })

	return s.deliverAmongOthers(message.NewMessage("orders/0/7", nil))
}

// The payload of newOrder is a number.
type (
	OrderPlaced   int
	OrderRefunded int
)

var byStructName = cqrs.JSONMarshaler{GenerateName: cqrs.StructName}

func writingHandler[Event any](s *shop, name string) cqrs.EventHandler {
	return cqrs.NewEventHandler(name, func(ctx context.Context, _ *Event) error { return s.write(ctx, name) })
}

// processorConfig is for handlers of s.source, which ack the events of other types.
func (s *shop) processorConfig() cqrs.EventProcessorConfig {
	return cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return "orders", nil },
		SubscriberConstructor:  func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) { return s.source, nil },
		Marshaler:              byStructName,
		AckOnUnknownEvent:      true,
	}
}

func filterForACQRSHandler(t *testing.T, s *shop) string {
	s.open()

	billing := writingHandler[OrderPlaced](s, "billing")
	if s.follows {
		s.addFilter(isUnknownTo(byStructName, billing))
	}

	processor, err := cqrs.NewEventProcessorWithConfig(s.router, s.processorConfig())
	require.OK(t, err)
	require.OK(t, processor.AddHandlers(billing))
	s.run()

	return s.deliverAmongOthers(newOrder(0))
}

func filterForACQRSGroup(t *testing.T, s *shop) string {
	s.open()

	group := []cqrs.GroupEventHandler{writingHandler[OrderPlaced](s, "billing"), writingHandler[OrderRefunded](s, "refunds")}
	if s.follows {
		s.addFilter(isUnknownTo(byStructName, group...))
	}

	processor, err := cqrs.NewEventGroupProcessorWithConfig(s.router, cqrs.EventGroupProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventGroupProcessorGenerateSubscribeTopicParams) (string, error) { return "orders", nil },
		SubscriberConstructor: func(cqrs.EventGroupProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return s.source, nil
		},
		Marshaler:         byStructName,
		AckOnUnknownEvent: true,
	})
	require.OK(t, err)
	require.OK(t, processor.AddHandlersGroup("billing", group...))
	s.run()

	return s.deliverAmongOthers(newOrder(0), newEventOfType("OrderRefunded"))
}

func (s *shop) chargeOnlyOrders(msg *message.Message) error {
	if isNoOrder(msg) {
		return inbox.ErrSkip
	}

	return s.charge(msg)
}

// deliverWithAFilterIfCareless also returns the warnings, which are complete after the stop.
func (s *shop) deliverWithAFilterIfCareless() string {
	s.skipRetryingMiddlewares()

	if !s.follows {
		s.addFilter(isNoOrder)
	}

	stop := s.run()
	s.deliver(newEventOfType("ParcelSent")) // before the order, because no-transaction cannot follow the handler's first transaction
	result := s.deliverAmongOthers(newOrder(0))
	stop()

	return fmt.Sprint(result, ", warnings: ", s.warnings())
}

func ignoreUnderAddHandler(_ *testing.T, s *shop) string {
	s.open()
	s.addRetried(s.chargeOnlyOrders)

	return s.deliverWithAFilterIfCareless()
}

func ignoreUnderCQRSInbox(t *testing.T, s *shop) string {
	s.open()

	processor, err := cqrsinbox.NewEventProcessor(s.ib, s.router, s.processorConfig())
	require.OK(t, err)
	require.OK(t, processor.AddHandlers(writingHandler[OrderPlaced](s, "billing")))

	return s.deliverWithAFilterIfCareless()
}

func ignoreUnderSubscriber(_ *testing.T, s *shop) string {
	s.openForSlowHandler()

	if !s.follows {
		s.addFilter(isNoOrder)
	}

	s.addSlowHandler(s.chargeOnlyOrders).AddMiddleware(s.ib.Middleware)
	s.run()

	return s.deliverAmongOthers(newOrder(0))
}
