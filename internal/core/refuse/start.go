package refuse

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Start refuses the settings of Watermill's routers and clients that lose events. It returns each refusal, and also
// logs it, because `go router.Run(ctx)` drops the error.
type Start struct {
	Advice *advice.Log
	Pool   *sql.DB // of the inbox
	// IsExcluded reports whether the inbox passes the messages of a handler through.
	IsExcluded func(handler string) bool
	// Dispatches reports whether sub is a subscriber of the inbox, and whether its handler has a transaction of its own
	// inside all middlewares.
	Dispatches func(sub message.Subscriber) (stores, isWrapped bool)
	// HasOutbox says that returned messages go to an outbox instead of the router's publisher.
	HasOutbox bool

	// PlainMiddleware is the function name of inbox.PlainOnly around inbox.Middleware.
	PlainMiddleware string

	holders holders
}

// Subscriber checks the broker's subscriber of a handler.
func (s *Start) Subscriber(handler string, sub message.Subscriber) error {
	if rule, isBroken := subscriberRule(sub); isBroken {
		return s.refuse(rule, "handler", handler)
	}

	return nil
}

func subscriberRule(sub message.Subscriber) (rule advice.Refusal, isBroken bool) {
	switch {
	case inspect.AcksByItself(sub):
		return advice.AutomaticAck, true
	case inspect.LosesIdleConsumer(sub):
		return advice.EphemeralConsumer, true
	default:
		return advice.BatchedQueue, inspect.AcksWholeBatches(sub)
	}
}

// SecondSubscription is called for a consumer that already has a subscription to the topic.
func (s *Start) SecondSubscription(consumer string) error {
	return s.refuse(advice.SecondSubscription, "consumer", consumer)
}

// Publisher checks the broker's publisher inside an inbox.Publisher.
func (s *Start) Publisher(name string, pub message.Publisher) error {
	return s.publisher("publisher", name, pub)
}

// HandlerPublisher checks the publisher of a handler's returned messages.
func (s *Start) HandlerPublisher(handler string, pub message.Publisher) error {
	if s.HasOutbox || s.IsExcluded(handler) {
		return nil
	}

	return s.publisher("handler", handler, pub)
}

func (s *Start) publisher(kind, name string, pub message.Publisher) error {
	rule := advice.UnconfirmedPublisher

	switch {
	case inspect.LacksConfirmations(pub):
		rule.Fix = "upgrade to watermill-amqp/v3, " + rule.Fix
	case !inspect.SkipsConfirmations(pub):
		return nil
	}

	return s.refuse(rule, kind, name)
}

// Router returns the check for a router's handlers that are about to start. A plugin of the router calls it. If the
// settings of the handlers under the inbox are sound, own gets the names of those that have no subscriber of the inbox,
// and may refuse them too.
func (s *Start) Router(r *message.Router, own func(handlers []string) error) func([]inspect.Handler) error {
	expect := s.countSubscriptions(r)

	return func(handlers []inspect.Handler) error {
		var (
			errs  []error
			plain []inspect.Handler
			names []string
		)

		for _, h := range handlers {
			outside, isUnderInbox := s.middlewaresOutside(h)
			if !isUnderInbox && s.mayBeRefused(h) {
				outside, isUnderInbox = s.middlewaresOutside(h.Probed())
			}

			if !isUnderInbox {
				continue
			}

			errs = append(errs, s.handler(h, outside))

			if stores, _ := s.Dispatches(h.Subscriber); !stores {
				plain = append(plain, h)
				names = append(names, h.Name)
			}
		}

		err := errors.Join(errs...)
		if err == nil {
			err = own(names)
		}

		if err == nil {
			err = expect(plain)
		}

		if err != nil {
			return fmt.Errorf("inbox: %w", err)
		}

		return nil
	}
}

func (s *Start) handler(h inspect.Handler, outside []string) error {
	errs := []error{s.Subscriber(h.Name, h.Subscriber), s.HandlerPublisher(h.Name, h.Publisher)}

	if inspect.InstantAck.IsAmong(outside) {
		errs = append(errs, s.refuse(advice.AlreadyAcked, "handler", h.Name))
	}

	if inspect.Deduplicator.IsAmong(h.Middlewares) {
		errs = append(errs, s.refuse(advice.Deduplicator, "handler", h.Name))
	}

	return errors.Join(errs...)
}

// mayBeRefused reports whether a handler has a setting that matters under the inbox.
func (s *Start) mayBeRefused(h inspect.Handler) bool {
	_, isBroken := subscriberRule(h.Subscriber)
	isUnconfirmed := inspect.LacksConfirmations(h.Publisher) || inspect.SkipsConfirmations(h.Publisher)
	losesEvents := inspect.InstantAck.IsAmong(h.Middlewares) || inspect.Deduplicator.IsAmong(h.Middlewares)

	return isBroken || isUnconfirmed || losesEvents || len(inspect.PoolsHeldBy(h.Subscriber, s.Pool)) > 0
}

// middlewaresOutside returns the middlewares that run in front of a handler's transaction.
func (s *Start) middlewaresOutside(h inspect.Handler) (outside []string, isUnderInbox bool) {
	stores, isWrapped := s.Dispatches(h.Subscriber)

	position := slices.IndexFunc(h.Middlewares, func(name string) bool {
		return name == inspect.InboxMiddleware || (name == s.PlainMiddleware && !stores)
	})

	switch {
	case s.IsExcluded(h.Name):
		return nil, false
	case position >= 0 && !isWrapped:
		return h.Middlewares[:position], true
	default:
		return h.Middlewares, stores
	}
}

// refuse returns and logs the refusal of a handler or a publisher, unless the program has waived it.
func (s *Start) refuse(rule advice.Refusal, kind, name string) error {
	if s.Advice.Waives(rule) {
		return nil
	}

	name = identity.Printable(name)
	s.Advice.WarnAlways(rule.Warning, fmt.Errorf("the %s cannot start. %s", kind, rule.Waiver()),
		watermill.LogFields{kind: name})

	return fmt.Errorf("%s %q cannot start: %w", kind, name, &Error{rule: rule, what: rule.Problem})
}
