package wiring_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

type (
	order  struct{ ID string }
	refund struct{ ID string }
)

var marshaler = cqrs.JSONMarshaler{GenerateName: cqrs.StructName}

func ordersTopic[Params any](Params) (string, error) { return "orders", nil }

func subscriberOf[Params any](sub message.Subscriber) func(Params) (message.Subscriber, error) {
	return func(Params) (message.Subscriber, error) { return sub, nil }
}

func (s *service) eventConfig() cqrs.EventProcessorConfig {
	return cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: ordersTopic[cqrs.EventProcessorGenerateSubscribeTopicParams],
		SubscriberConstructor:  subscriberOf[cqrs.EventProcessorSubscriberConstructorParams](s.pubsub),
		Marshaler:              marshaler,
	}
}

func (s *service) commandConfig() cqrs.CommandProcessorConfig {
	return cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: ordersTopic[cqrs.CommandProcessorGenerateSubscribeTopicParams],
		SubscriberConstructor:  subscriberOf[cqrs.CommandProcessorSubscriberConstructorParams](s.pubsub),
		Marshaler:              marshaler,
	}
}

func (s *service) sendTwice(t *testing.T, id string, v any) {
	t.Helper()

	msg, err := marshaler.Marshal(v)
	require.OK(t, err)

	msg.UUID = id
	running.Publish(t, s.pubsub, "orders", msg)
	running.Publish(t, s.pubsub, "orders", msg)
}

func (s *service) charging(failures int32) func(context.Context, *order) error {
	return func(ctx context.Context, o *order) error { return s.writeAndFail(ctx, "charge "+o.ID, failures) }
}

func TestCQRS(t *testing.T) {
	t.Parallel()

	t.Run("an event is handled once, with OnHandle in the transaction, and unknown events are not recorded", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		s.router.AddMiddleware(s.Inbox.Middleware, retry)

		config := s.eventConfig()
		config.AckOnUnknownEvent = true
		config.OnHandle = func(p cqrs.EventProcessorOnHandleParams) error {
			if err := s.Write(p.Message.Context(), "audit "+p.EventName); err != nil {
				return err
			}

			return p.Handler.Handle(p.Message.Context(), p.Event)
		}

		p, err := cqrsinbox.NewEventProcessor(s.Inbox, s.router, config, quickly)
		require.OK(t, err)
		require.OK(t, p.AddHandlers(cqrs.NewEventHandler("billing", s.charging(4))))
		running.Run(t, s.router)

		s.sendTwice(t, "e1", order{"o1"})
		s.sendTwice(t, "e2", refund{"o1"})
		s.AwaitOnce(t, "audit order", "charge o1")
		require.Equal(t, "recorded events", s.Count(t, "inbox"), 1)
		s.Log.RequireWarnings(t)
	})

	for name, cause := range map[string]string{"order": "invalid character", "refund": "unexpected event type refund"} {
		t.Run("a dead letter says "+cause, func(t *testing.T) {
			t.Parallel()

			s := newService(t)
			p, err := cqrsinbox.NewEventProcessor(s.Inbox, s.router, s.eventConfig(), inbox.WithMaxAttempts(1))
			require.OK(t, err)
			require.OK(t, p.AddHandlers(cqrs.NewEventHandler("billing", s.charging(0))))
			running.Run(t, s.router)

			msg := message.NewMessage("e1", []byte("?"))
			msg.Metadata.Set("name", name)
			running.Publish(t, s.pubsub, "orders", msg)
			require.Equal(t, "consumer", s.awaitDeadLetter(t, cause).Event.Consumer, "billing")
		})
	}

	t.Run("the handlers of a group share one transaction", func(t *testing.T) {
		t.Parallel()

		duplicates := 0
		s := newService(t, inbox.WithHooks(inbox.Hooks{Duplicate: func(context.Context, inbox.Event) { duplicates++ }}))
		p, err := cqrsinbox.NewEventGroupProcessor(s.Inbox, s.router, cqrs.EventGroupProcessorConfig{
			GenerateSubscribeTopic: ordersTopic[cqrs.EventGroupProcessorGenerateSubscribeTopicParams],
			SubscriberConstructor:  subscriberOf[cqrs.EventGroupProcessorSubscriberConstructorParams](s.pubsub),
			Marshaler:              marshaler,
		})
		require.OK(t, err)
		require.OK(t, p.AddHandlersGroup("billing",
			cqrs.NewGroupEventHandler(func(ctx context.Context, o *order) error { return s.Write(ctx, "reserve "+o.ID) }),
			cqrs.NewGroupEventHandler(func(ctx context.Context, r *refund) error { return s.Write(ctx, "refund "+r.ID) }),
			cqrs.NewGroupEventHandler(s.charging(2))))
		s.router.AddMiddleware(retry)
		running.Run(t, s.router)

		s.sendTwice(t, "e1", order{"o1"})
		s.sendTwice(t, "e2", refund{"o1"})
		s.AwaitOnce(t, "reserve o1", "charge o1", "refund o1")
		require.Equal(t, "duplicates", duplicates, 2)
		s.Log.RequireWarnings(t)
	})

	t.Run("AckCommandHandlingErrors rolls a failed command back and does not retry it", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		s.router.AddMiddleware(retry)

		config := s.commandConfig()
		config.AckCommandHandlingErrors = true

		p, err := cqrsinbox.NewCommandProcessor(s.Inbox, s.router, config, quickly)
		require.OK(t, err)
		require.OK(t, p.AddHandlers(cqrs.NewCommandHandler("billing", s.charging(1))))
		running.Run(t, s.router)

		s.sendTwice(t, "c1", order{"o1"})
		s.sendTwice(t, "c2", order{"o2"})
		s.awaitDeadLetter(t, errBusiness.Error())
		s.RequireOnce(t, "charge o2")
	})

	t.Run("bad arguments are named", func(t *testing.T) {
		t.Parallel()

		s := newService(t)

		_, err := cqrsinbox.NewEventProcessor(nil, s.router, s.eventConfig())
		require.ErrorNames(t, err, "inbox is nil")

		_, err = cqrsinbox.NewCommandProcessor(s.Inbox, s.router, cqrs.CommandProcessorConfig{})
		require.ErrorNames(t, err, "Marshaler", "SubscriberConstructor")

		_, err = cqrsinbox.NewRequestProcessor(s.Inbox, s.router, s.commandConfig(), &cqrsinbox.Replies{})
		require.ErrorNames(t, err, "Publisher is nil")

		p, err := cqrsinbox.NewEventProcessor(s.Inbox, s.router, s.eventConfig(), inbox.WithConcurrency(0))
		require.OK(t, err)
		require.ErrorNames(t, p.AddHandlers(cqrs.NewEventHandler("billing", s.charging(0))), "WithConcurrency(0)")
	})
}
