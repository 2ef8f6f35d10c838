package main

import (
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
)

var marshaler = cqrs.JSONMarshaler{GenerateName: cqrs.StructName}

func (s *shop) addCommands(router *message.Router, pub message.Publisher, sub message.Subscriber) (err error) {
	s.commandBus, err = cqrs.NewCommandBusWithConfig(pub, cqrs.CommandBusConfig{
		GeneratePublishTopic: func(cqrs.CommandBusGeneratePublishTopicParams) (string, error) {
			return "commands", nil
		},
		Marshaler: marshaler,
	})
	if err != nil {
		return err
	}

	processor, err := cqrs.NewCommandProcessorWithConfig(router, cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) {
			return "commands", nil
		},
		SubscriberConstructor: func(cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return sub, nil
		},
		Marshaler: marshaler,
	})
	if err != nil {
		return err
	}

	return processor.AddHandlers(cqrs.NewCommandHandler("place-order", s.place))
}

func (s *shop) addEvents(router *message.Router, pub message.Publisher, sub message.Subscriber) (err error) {
	s.eventBus, err = cqrs.NewEventBusWithConfig(pub, cqrs.EventBusConfig{
		GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "events", nil },
		Marshaler:            marshaler,
	})
	if err != nil {
		return err
	}

	processor, err := cqrs.NewEventGroupProcessorWithConfig(router, cqrs.EventGroupProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventGroupProcessorGenerateSubscribeTopicParams) (string, error) {
			return "events", nil
		},
		// A broker's consumer group or queue must have the EventGroupName in its name, or groups take events from each other.
		SubscriberConstructor: func(cqrs.EventGroupProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return sub, nil
		},
		AckOnUnknownEvent: true, // which another group handles
		Marshaler:         marshaler,
	})
	if err != nil {
		return err
	}

	return processor.AddHandlersGroup("fulfilment", cqrs.NewGroupEventHandler(s.pay), cqrs.NewGroupEventHandler(s.reserve))
}
