package cqrsinbox

// This file has the constructors for events. Each constructor puts the inbox between two of Watermill's processors, see
// [routes]. The caller gets the front processor, which only forwards messages. When the caller adds a handler or a
// group, the front processor calls its SubscriberConstructor, which does the rest:
//
//  1. It creates the broker's subscriber with the caller's configuration.
//  2. It creates a back processor, which decodes messages and calls the handler. A processor hands its handler function
//     only to a router, so the back processor gets a scratch router, which never runs.
//  3. routes.add takes the function from the scratch router, and wraps it and the subscriber in the inbox.

import (
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

// NewEventProcessor replaces [cqrs.NewEventProcessorWithConfig]. Invalid options are reported when a handler is added.
func NewEventProcessor(
	ib *inbox.Inbox, router *message.Router, config cqrs.EventProcessorConfig, opts ...inbox.SubscriberOption,
) (*cqrs.EventProcessor, error) {
	routes, err := newRoutes(ib, config, config.Marshaler, opts)
	if err != nil {
		return nil, err
	}

	front := config
	front.Marshaler = frontMarshaler{config.Marshaler, routes}
	front.OnHandle = func(p cqrs.EventProcessorOnHandleParams) error {
		return routes.forward(p.Handler.HandlerName(), p.Message)
	}
	front.SubscriberConstructor = func(p cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
		sub, err := config.SubscriberConstructor(p)
		if err != nil {
			return nil, err
		}

		scratch, err := registerEventHandler(config, sub, p.EventHandler)
		if err != nil {
			return nil, err
		}

		return routes.add(p.HandlerName, sub, scratch, p.EventName)
	}

	return cqrs.NewEventProcessorWithConfig(router, front)
}

// registerEventHandler returns a scratch router on which a back processor has registered a handler.
func registerEventHandler(
	config cqrs.EventProcessorConfig, sub message.Subscriber, h cqrs.EventHandler,
) (*message.Router, error) {
	scratch := message.NewDefaultRouter(nil)
	config.SubscriberConstructor = func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
		return sub, nil
	}

	processor, err := cqrs.NewEventProcessorWithConfig(scratch, config)
	if err != nil {
		return nil, err
	}

	return scratch, processor.AddHandlers(h)
}

// NewEventGroupProcessor replaces [cqrs.NewEventGroupProcessorWithConfig]. A group is one consumer: its handlers share
// a transaction, and if any of them fails, all are rolled back.
//
// A group keeps the order of its events across retries. Events without an ordering key share one key, so they are
// handled one at a time, and all wait for a failed event. To let unrelated events continue, use a preset with an
// ordering key, or pass [inbox.WithStoreOnFailure] and [inbox.WithOrderingKey]. [inbox.WithoutOrder] gives up the
// order.
func NewEventGroupProcessor(
	ib *inbox.Inbox, router *message.Router, config cqrs.EventGroupProcessorConfig, opts ...inbox.SubscriberOption,
) (*cqrs.EventGroupProcessor, error) {
	routes, err := newRoutes(ib, config, config.Marshaler, opts)
	if err != nil {
		return nil, err
	}

	front := config
	front.Marshaler = frontMarshaler{config.Marshaler, routes}
	front.OnHandle = func(p cqrs.EventGroupProcessorOnHandleParams) error {
		return routes.forward(p.GroupName, p.Message)
	}
	front.SubscriberConstructor = func(
		p cqrs.EventGroupProcessorSubscriberConstructorParams,
	) (message.Subscriber, error) {
		sub, err := config.SubscriberConstructor(p)
		if err != nil {
			return nil, err
		}

		scratch, err := registerEventGroup(config, sub, p.EventGroupName, p.EventGroupHandlers)
		if err != nil {
			return nil, err
		}

		var types []string
		for _, h := range p.EventGroupHandlers {
			types = append(types, config.Marshaler.Name(h.NewEvent()))
		}

		// The Sequence tells the inbox that the group's events without an ordering key share one key.
		ordered, err := routes.add(p.EventGroupName, ordering.Sequence{Subscriber: sub}, scratch, types...)
		if err != nil {
			return nil, err
		}

		if isExcluded(ordered) { // inbox.WithoutHandlers names the group, so its subscriber needs no Sequence
			return sub, nil
		}

		return ordered, nil
	}

	return cqrs.NewEventGroupProcessorWithConfig(router, front)
}

// registerEventGroup returns a scratch router on which a back processor has registered a group of handlers.
func registerEventGroup(
	config cqrs.EventGroupProcessorConfig, sub message.Subscriber, name string, handlers []cqrs.GroupEventHandler,
) (*message.Router, error) {
	scratch := message.NewDefaultRouter(nil)
	config.SubscriberConstructor = func(
		cqrs.EventGroupProcessorSubscriberConstructorParams,
	) (message.Subscriber, error) {
		return sub, nil
	}

	processor, err := cqrs.NewEventGroupProcessorWithConfig(scratch, config)
	if err != nil {
		return nil, err
	}

	return scratch, processor.AddHandlersGroup(name, handlers...)
}
