package main

import (
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
)

var marshaler = cqrs.JSONMarshaler{GenerateName: cqrs.StructName}

// Buses publish the shop's events and commands.
type Buses struct {
	events   *cqrs.EventBus
	commands *cqrs.CommandBus
}

// NewBuses returns buses on a publisher.
func NewBuses(publisher message.Publisher) Buses {
	return Buses{
		events: must(cqrs.NewEventBusWithConfig(publisher, cqrs.EventBusConfig{
			GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) {
				return topic("booked"), nil
			},
			Marshaler: marshaler,
		})),
		commands: must(cqrs.NewCommandBusWithConfig(publisher, cqrs.CommandBusConfig{
			GeneratePublishTopic: func(cqrs.CommandBusGeneratePublishTopicParams) (string, error) {
				return topic("commands"), nil
			},
			Marshaler: marshaler,
		})),
	}
}
