package cqrsinbox

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// NewCommandProcessor replaces [cqrs.NewCommandProcessorWithConfig].
//
// With AckCommandHandlingErrors, a command whose handler fails is rolled back, acked and kept as a dead letter, without
// further attempts.
func NewCommandProcessor(
	ib *inbox.Inbox, router *message.Router, config cqrs.CommandProcessorConfig, opts ...inbox.SubscriberOption,
) (*cqrs.CommandProcessor, error) {
	var noReplies *Replies

	return newCommandProcessor(ib, router, config, noReplies, opts)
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

// newCommandProcessor puts the inbox between two of Watermill's processors, see [routes]. It returns the front
// processor, which only forwards messages. When the caller adds a handler, the SubscriberConstructor below creates a
// back processor, which decodes the commands and calls the handler. The back processor registers its handler function
// on a scratch router that never runs, from which routes.add takes the function and wraps it in the inbox.
//
// replies is nil for [NewCommandProcessor].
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
		if err != nil {
			return nil, err
		}

		if !isExcluded(sub) {
			return sub, nil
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
