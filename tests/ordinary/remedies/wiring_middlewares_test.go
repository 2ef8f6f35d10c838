package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestWiringMiddlewares(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "adding Watermill's middlewares in order",
		sections: []string{"docs/wiring.md#order-of-middlewares"},
		run:      guideAllMiddlewares,
		want:     "6 effects, 0 repeated, 1 poisoned, 6 sent",
	}, {
		name:     "retrying before the inbox",
		sections: []string{"docs/wiring.md#order-of-middlewares"},
		run:      guideOwnRetry,
		want:     "repeated writes: false",
	}, {
		name:     "adding the breaker before the inbox",
		sections: []string{"docs/wiring.md#order-of-middlewares"},
		run:      guideBreaker,
		problem:  "4 effects, 0 repeated, 4 poisoned",
		want:     allOnce,
	}, {
		name:     "adding Timeout after the inbox",
		sections: []string{"docs/wiring.md#order-of-middlewares"},
		run:      guideTimeout,
		problem:  "poisoned: true",
		want:     "poisoned: false",
	}, {
		name:     "beginning a transaction after the inbox",
		sections: []string{"docs/wiring.md#a-transaction-around-the-handler"},
		run:      guideOwnTransaction,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "publishing collected events after the inbox",
		sections: []string{"docs/wiring.md#order-of-middlewares"},
		run:      guideCollectedEvents,
		problem:  allOnce + ", 0 sent",
		want:     allOnce + ", 8 sent",
	}, {
		name:     "removing Deduplicator",
		sections: []string{"docs/warnings.md#deduplicator"},
		run:      guideDeduplicator,
		problem:  "0 effects, 0 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "removing InstantAck",
		sections: []string{"docs/warnings.md#already-acked"},
		run:      guideInstantAck,
		problem:  "0 effects",
		want:     "8 effects",
	}})
}

// guideInsert adds a middleware directly before or after the inbox.
func guideInsert(s *shop, m message.HandlerMiddleware, before bool) {
	position := 2 // of the inbox, behind FailuresOnly and Retry
	if s.isOrdinary {
		position = 1
	}

	if !before {
		position++
	}

	s.middlewares = slices.Insert(s.middlewares, position, m)
}

// guideAllMiddlewares has an order whose error is ignored, and an order that panics.
func guideAllMiddlewares(t *testing.T, s *shop) string {
	s.open()

	ignored := errors.New("the order was cancelled")
	delay := middleware.DelayOnError{InitialInterval: time.Second, MaxInterval: time.Minute, Multiplier: 2}
	s.middlewares = []message.HandlerMiddleware{
		s.poisonQueue, s.retry, middleware.NewIgnoreErrors([]error{ignored}).Middleware,
		middleware.Recoverer, middleware.NewThrottle(1000, time.Second).Middleware, delay.Middleware,
		s.ib.Middleware, s.timeout, middleware.CorrelationID,
	}

	handle := func(msg *message.Message) ([]*message.Message, error) {
		if err := s.troubled(s.charge)(msg); err != nil {
			return nil, err
		}

		switch numberOf(msg) {
		case 0:
			return nil, ignored
		case 1:
			panic("a bug")
		default:
			return []*message.Message{message.NewMessage(watermill.NewUUID(), msg.Payload)}, nil
		}
	}
	s.router.AddHandler("billing", "orders", s.source, "invoices", s.broker, handle)
	s.run()
	all := s.day()

	for _, invoice := range s.broker.On("invoices") {
		want := middleware.MessageCorrelationID(all[numberOf(invoice)])
		require.Equal(t, "the correlation id", middleware.MessageCorrelationID(invoice), want)
	}

	return fmt.Sprintf("%s, %d sent", s.summary(), s.broker.Distinct("invoices"))
}

func guideOwnRetry(_ *testing.T, s *shop) string {
	s.open()
	guideInsert(s, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			ctx := msg.Context()

			outputs, err := h(msg)
			if err == nil {
				return outputs, nil
			}

			msg.SetContext(ctx)

			return h(msg)
		}
	}, s.follows)

	return fmt.Sprint("repeated writes: ", s.runDay(s.charge) != allOnce)
}

// guideBreaker has a breaker that any error but errFirstAttempt opens.
func guideBreaker(_ *testing.T, s *shop) string {
	s.open()

	breaker := middleware.NewCircuitBreaker(gobreaker.Settings{
		ReadyToTrip:  func(gobreaker.Counts) bool { return true },
		IsSuccessful: func(err error) bool { return err == nil || errors.Is(err, errFirstAttempt) },
	})
	guideInsert(s, breaker.Middleware, s.follows)

	return s.runDay(s.charge)
}

func guideTimeout(_ *testing.T, s *shop) string {
	s.open()

	if !s.follows {
		s.middlewares = []message.HandlerMiddleware{s.poisonQueue, s.retry, middleware.Timeout(s.outage.length / 3), s.ib.Middleware}
	}

	return fmt.Sprint("poisoned: ", s.runDay(s.charge) != allOnce)
}

// guideOwnTransaction has a middleware that fails instead of each message's first commit.
func guideOwnTransaction(_ *testing.T, s *shop) string {
	type txKey struct{}

	s.open()

	db := s.pool.DB
	if s.follows {
		db = s.ib.DB()
	}

	guideInsert(s, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			ctx := msg.Context()
			defer msg.SetContext(ctx)

			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return nil, err
			}
			defer func() { _ = tx.Rollback() }()

			msg.SetContext(context.WithValue(ctx, txKey{}, tx))

			if _, err := h(msg); err != nil {
				return nil, err
			}

			if err := s.failOnce(msg); err != nil {
				return nil, err
			}

			return nil, tx.Commit()
		}
	}, !s.follows)

	s.startCalm(func(msg *message.Message) error {
		if s.follows && numberOf(msg) >= wave {
			s.outage.begin()
		}

		return s.pool.WriteEffect(msg.Context(), msg.Context().Value(txKey{}).(*sql.Tx), string(msg.Payload))
	})
	s.day()

	return s.summary()
}

// guideCollectedEvents has a middleware that publishes the handler's domain events, and fails once for each message.
func guideCollectedEvents(_ *testing.T, s *shop) string {
	type eventsKey struct{}

	s.open()
	guideInsert(s, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			var collected []byte

			ctx := msg.Context()
			msg.SetContext(context.WithValue(ctx, eventsKey{}, &collected))

			if _, err := h(msg); err != nil || collected == nil {
				return nil, err
			}

			if err := s.failOnce(msg); err != nil {
				return nil, err
			}

			return nil, s.events.Publish("invoices", message.NewMessageWithContext(ctx, watermill.NewUUID(), collected))
		}
	}, !s.follows)

	s.startCalm(func(msg *message.Message) error {
		*msg.Context().Value(eventsKey{}).(*[]byte) = msg.Payload

		return s.charge(msg)
	})
	s.day()

	return fmt.Sprintf("%s, %d sent", s.summary(), s.broker.Distinct("invoices"))
}

// guideSeenKeys replaces the Deduplicator's default repository, whose goroutine never ends.
type guideSeenKeys struct{ keys sync.Map }

func (k *guideSeenKeys) IsDuplicate(_ context.Context, key string) (bool, error) {
	_, seen := k.keys.LoadOrStore(key, true)

	return seen, nil
}

// unnoticed wraps a middleware, so that the start does not refuse it.
func unnoticed(m message.HandlerMiddleware) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc { return m(h) }
}

func guideDeduplicator(_ *testing.T, s *shop) string {
	s.open()

	if !s.follows {
		deduplicator := &middleware.Deduplicator{Repository: new(guideSeenKeys), Timeout: time.Minute}
		guideInsert(s, unnoticed(deduplicator.Middleware), true)
	}

	return s.runDay(s.charge)
}

func guideInstantAck(t *testing.T, s *shop) string {
	s.open()

	if !s.follows {
		guideInsert(s, unnoticed(middleware.InstantAck), true)
	}

	stop := s.start(s.charge)
	s.day()
	stop()

	return fmt.Sprint(len(s.db.Effects(t)), " effects")
}

// beforeEachCall is running.Before for a function that cannot fail.
func beforeEachCall(fn func(msg *message.Message)) message.HandlerMiddleware {
	return running.Before(func(msg *message.Message) error {
		fn(msg)

		return nil
	})
}
