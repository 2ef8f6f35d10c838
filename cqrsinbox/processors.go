// Package cqrsinbox adds an inbox to Watermill's CQRS processors. Replace the processor's constructor, and keep its
// configuration and handlers:
//
//	processor, err := cqrsinbox.NewEventProcessor(ib, router, config)
//
// Each handler, or each group of handlers, then works like a handler of [inbox.Inbox.AddConsumerHandler] with the same
// name and options. Unmarshaling and OnHandle run inside the transaction. A message of a type that the handler does not
// accept opens no transaction. Handlers and groups that [inbox.WithoutHandlers] names work as they do without the
// inbox.
//
// A PoisonQueue on the router takes a failed message before the inbox can retry it. Skip it, Retry and Timeout for
// these handlers:
// https://github.com/watermill-inbox/inbox/blob/main/docs/dead-letters.md#keep-the-routers-middlewares
//
// For commands whose senders wait for a result, see [NewRequestProcessor].
package cqrsinbox

import (
	"context"
	"errors"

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

	// Each constructor in this file builds two layers of processors, with the inbox between them, see [routes]. The
	// caller gets the front processor, which only forwards messages. A back processor decodes them and calls the
	// handler. It registers its handler function on a scratch router, which never runs.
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

		back := config
		scratch := message.NewDefaultRouter(nil)
		back.SubscriberConstructor = func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return sub, nil
		}

		processor, err := cqrs.NewEventProcessorWithConfig(scratch, back)
		if err != nil {
			return nil, err
		}

		if err := processor.AddHandlers(p.EventHandler); err != nil {
			return nil, err
		}

		return routes.add(p.HandlerName, sub, scratch, p.EventName)
	}

	return cqrs.NewEventProcessorWithConfig(router, front)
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

		back := config
		scratch := message.NewDefaultRouter(nil)
		back.SubscriberConstructor = func(
			cqrs.EventGroupProcessorSubscriberConstructorParams,
		) (message.Subscriber, error) {
			return sub, nil
		}

		processor, err := cqrs.NewEventGroupProcessorWithConfig(scratch, back)
		if err != nil {
			return nil, err
		}

		if err := processor.AddHandlersGroup(p.EventGroupName, p.EventGroupHandlers...); err != nil {
			return nil, err
		}

		var types []string
		for _, h := range p.EventGroupHandlers {
			types = append(types, config.Marshaler.Name(h.NewEvent()))
		}

		ordered, err := routes.add(p.EventGroupName, ordering.Sequence{Subscriber: sub}, scratch, types...)
		if err != nil || !isExcluded(ordered) {
			return ordered, err
		}

		return sub, nil // inbox.WithoutHandlers names the group, so it keeps its own subscriber, without the Sequence
	}

	return cqrs.NewEventGroupProcessorWithConfig(router, front)
}

// NewCommandProcessor replaces [cqrs.NewCommandProcessorWithConfig].
//
// With AckCommandHandlingErrors, a command whose handler fails is rolled back, acked and kept as a dead letter, without
// further attempts.
func NewCommandProcessor(
	ib *inbox.Inbox, router *message.Router, config cqrs.CommandProcessorConfig, opts ...inbox.SubscriberOption,
) (*cqrs.CommandProcessor, error) {
	return newCommandProcessor(ib, router, config, nil, opts)
}

// NewRequestProcessor works like [NewCommandProcessor], and also supports the handlers of Watermill's requestreply
// component, whose backends must use the replies argument as their Publisher. It also accepts ordinary command
// handlers.
func NewRequestProcessor(ib *inbox.Inbox, router *message.Router, config cqrs.CommandProcessorConfig, replies *Replies,
	opts ...inbox.SubscriberOption,
) (*cqrs.CommandProcessor, error) {
	if replies == nil || replies.Publisher == nil {
		return nil, errors.New("cqrsinbox: Replies or its Publisher is nil")
	}

	return newCommandProcessor(ib, router, config, replies, opts)
}

func newCommandProcessor(ib *inbox.Inbox, router *message.Router, config cqrs.CommandProcessorConfig, replies *Replies,
	opts []inbox.SubscriberOption,
) (*cqrs.CommandProcessor, error) {
	routes, err := newRoutes(ib, config, config.Marshaler, opts)
	if err != nil {
		return nil, err
	}

	if replies != nil {
		routes.inside = append(routes.inside, replies.collect)
		routes.outside = append(routes.outside, replies.send)
	}

	// With this setting, the back processor would hide the handler's error from the transaction, and the front
	// processor would ack after a failed commit. So both run without it, and two middlewares take its place.
	if config.AckCommandHandlingErrors {
		routes.inside = append(routes.inside, rejectFailures)
		routes.outside = append(routes.outside, nackRejected)
	}

	front := config
	front.AckCommandHandlingErrors = false
	front.Marshaler = frontMarshaler{config.Marshaler, routes}
	front.OnHandle = func(p cqrs.CommandProcessorOnHandleParams) error {
		return routes.forward(p.Handler.HandlerName(), p.Message)
	}
	front.SubscriberConstructor = func(p cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
		sub, err := config.SubscriberConstructor(p)
		if err != nil {
			return nil, err
		}

		back := config
		back.AckCommandHandlingErrors = false

		scratch, err := registerCommandHandler(back, sub, p.Handler)
		if err != nil {
			return nil, err
		}

		sub, err = routes.add(p.HandlerName, sub, scratch, p.CommandName)
		if err != nil || !isExcluded(sub) {
			return sub, err
		}

		// inbox.WithoutHandlers names the handler, so it must ack its failures and send its replies as it does without
		// the inbox. Register it again with the caller's unchanged configuration, and replace its route.
		scratch, err = registerCommandHandler(config, sub, p.Handler)
		if err != nil {
			return nil, err
		}

		routes.addExcluded(p.HandlerName, replies.sendAtOnce(scratch.Handlers()[p.HandlerName]), p.CommandName)

		return sub, nil
	}

	return cqrs.NewCommandProcessorWithConfig(router, front)
}

// registerCommandHandler returns a scratch router on which a back processor has registered a handler.
func registerCommandHandler(
	config cqrs.CommandProcessorConfig, sub message.Subscriber, h cqrs.CommandHandler,
) (*message.Router, error) {
	scratch := message.NewDefaultRouter(nil)
	config.SubscriberConstructor = func(cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
		return sub, nil
	}

	processor, err := cqrs.NewCommandProcessorWithConfig(scratch, config)
	if err != nil {
		return nil, err
	}

	return scratch, processor.AddHandlers(h)
}

// rejectedError is a handler's error under AckCommandHandlingErrors.
type rejectedError struct{ error }

func (e rejectedError) Unwrap() error { return e.error }

// rejectFailures makes a failed command a dead letter, unless it was interrupted, for example by a shutdown.
func rejectFailures(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()

		outputs, err := h(msg)
		if err == nil || errors.Is(ctx.Err(), context.Canceled) {
			return outputs, err
		}

		return nil, rejectedError{inbox.Reject(ctx, err)}
	}
}

// nackRejected hands a rejected command to the inbox's subscriber without an error, so that a Retry or PoisonQueue on
// the router ignores it, as it would without the inbox.
func nackRejected(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := h(msg)
		if errors.As(err, new(rejectedError)) {
			msg.Nack()

			return nil, nil
		}

		return outputs, err
	}
}
