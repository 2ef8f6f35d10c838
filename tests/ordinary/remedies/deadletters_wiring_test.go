package remedies_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDeadLettersWiring(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:    "retrying a CQRS handler",
		page:    "docs/dead-letters.md",
		quotes:  []string{"`cqrsinbox` for a CQRS processor"},
		run:     rejectInAProcessor,
		problem: "dead letters: 0",
		want:    "dead letters: 1",
	}, {
		name:    "wrapping a framework's handler",
		page:    "docs/dead-letters.md",
		quotes:  []string{"`ib.WrapHandler` if a framework registers the handler"},
		run:     rejectInAFramework,
		problem: "dead letters: 0",
		want:    "dead letters: 1",
	}, {
		name:    "giving each handler its own poison topic",
		page:    "docs/dead-letters.md",
		quotes:  []string{"Give each handler its own poison topic."},
		run:     reactToTwoHandlersFailures,
		problem: "8 effects, 0 repeated, 0 poisoned",
		want:    "16 effects, 0 repeated, 0 poisoned",
	}})
}

func rejectInAProcessor(t *testing.T, s *shop) string {
	s.open()

	config := cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) {
			return "orders", nil
		},
		SubscriberConstructor: func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return s.source, nil
		},
		Marshaler: cqrs.JSONMarshaler{GenerateName: func(any) string { return "OrderPlaced" }},
	}

	processor, err := cqrs.NewEventProcessorWithConfig(s.router, config)
	if s.follows {
		processor, err = cqrsinbox.NewEventProcessor(s.ib, s.router, config, s.retryOptions(inbox.WithoutOrder())...)
	}

	require.OK(t, err)

	charge := s.troubled(s.refusingOrderZero(rejectOrderZero))
	handle := func(ctx context.Context, _ *int) error {
		msg := cqrs.OriginalMessageFromCtx(ctx).Copy()
		msg.SetContext(ctx)

		return charge(msg)
	}
	require.OK(t, processor.AddHandlers(cqrs.NewEventHandler("billing", handle)))

	return s.deadLettersOfADay()
}

func rejectInAFramework(t *testing.T, s *shop) string {
	s.open()

	var source message.Subscriber = s.source

	charge := s.troubled(s.refusingOrderZero(rejectOrderZero))
	handle := func(msg *message.Message) ([]*message.Message, error) { return nil, charge(msg) }

	if s.follows {
		var err error

		source, handle, err = s.ib.WrapHandler("billing", source, handle, s.retryOptions(inbox.WithoutOrder())...)
		require.OK(t, err)
	}

	s.router.AddHandler("billing", "orders", source, "invoices", s.events, handle)

	return s.deadLettersOfADay()
}

// deadLettersOfADay runs a router whose handler rejects order 0.
func (s *shop) deadLettersOfADay() string {
	s.t.Helper()

	s.expected = deadLetterLines
	s.skipRetryingMiddlewares()
	s.run()
	s.day()
	s.awaitNothingUnfinished()
	s.db.RequireOnce(s.t, "1", "2", "3", "4", "5", "6", "7")

	return fmt.Sprint("dead letters: ", len(testdb.Dead(s.t, s.ib)))
}

// reactToTwoHandlersFailures has two handlers that reject all orders. The outage hits the poison handlers.
func reactToTwoHandlersFailures(t *testing.T, s *shop) string {
	s.expected = deadLetterLines
	s.open()
	s.skipRetryingMiddlewares()

	reject := func(msg *message.Message) error { return inbox.Reject(msg.Context(), errors.New("no such customer")) }
	react := s.troubled(func(msg *message.Message) error {
		return s.write(msg.Context(), msg.Metadata.Get("handler_poisoned")+string(msg.Payload))
	})
	sources := map[string]running.Broker{"billing": running.NewBroker(), "shipping": running.NewBroker()}
	poisonTopics := make(map[string]running.Broker)

	for name, source := range sources {
		topic := "failed"
		if s.follows {
			topic += "-" + name
		}

		poisonTopics[topic] = running.NewBroker()
		opts := []inbox.SubscriberOption{inbox.WithoutOrder(), inbox.WithPoisonQueue(s.events, topic)}
		_, err := s.ib.AddConsumerHandler(s.router, name, "orders", source, reject, opts...)
		require.OK(t, err)
	}

	for topic, source := range poisonTopics {
		s.router.AddConsumerHandler(topic, topic, source, react)
	}

	s.run()

	for number := range orders {
		order := newOrder(number)
		for _, source := range sources {
			source.Deliver(t, order.Copy())
		}
	}

	copies := orders * len(sources) / len(poisonTopics)
	for topic := range poisonTopics {
		require.Eventually(t, "the copies", func() bool { return len(s.broker.messages(topic)) >= copies })
	}

	for topic, source := range poisonTopics {
		s.source = source
		s.deliver(s.broker.messages(topic)...)
		s.deliver(s.broker.messages(topic)...)
	}

	return s.summary()
}
