package remedies_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDeadLetters(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "skipping an event under the middleware",
		sections: []string{"docs/dead-letters.md#give-up-on-an-event"},
		run: func(_ *testing.T, s *shop) string {
			s.open()

			return s.runDay(s.refusingOrderZero(func(context.Context) error { return inbox.ErrSkip }))
		},
		want: "7 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "skipping an event under AddHandler",
		sections: []string{"docs/dead-letters.md#give-up-on-an-event"},
		run: func(_ *testing.T, s *shop) string {
			s.open()
			skip := func(context.Context) error { return inbox.ErrSkip }
			s.startRetried(s.refusingOrderZero(skip), inbox.WithoutOrder())
			s.day()

			return s.summaryAfterRetries()
		},
		want: "7 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "poisoning an event at once and publishing it again",
		sections: []string{"docs/dead-letters.md#give-up-on-an-event"},
		run: func(_ *testing.T, s *shop) string {
			var calls atomic.Int32
			var fixed atomic.Bool

			s.open()

			if s.follows {
				mayPass := func(p middleware.RetryParams) bool { return !errors.Is(p.Err, errOrderZero) }
				s.middlewares[1] = middleware.Retry{MaxRetries: 5, ShouldRetry: mayPass}.Middleware
			}

			s.start(s.refusingOrderZero(func(context.Context) error {
				if fixed.Load() {
					return nil
				}

				calls.Add(1)

				return errOrderZero
			}))
			s.day()
			fixed.Store(true)
			s.deliver(s.broker.On("poison")...)

			return fmt.Sprintf("retried: %t, %s", calls.Load() > 6, s.summary())
		},
		problem: "retried: true, 8 effects, 0 repeated, 1 poisoned",
		want:    "retried: false, 8 effects, 0 repeated, 1 poisoned",
	}, {
		name:     "requeueing after the last attempt",
		sections: []string{"docs/dead-letters.md#resolve-a-dead-letter", "docs/dead-letters.md#react-to-a-failed-event"},
		run: func(t *testing.T, s *shop) string {
			var fixed atomic.Bool

			letter := s.dayWithDeadLetter(func(context.Context) error {
				if fixed.Load() {
					return nil
				}

				return errOrderZero
			})
			require.Equal(t, "attempts", letter.Attempts, 5)
			fixed.Store(true)
			s.deliver(s.broker.On("poison")...)
			require.Equal(t, "effects after Watermill's requeuer", s.db.Effects(t)["0"], 0)

			s.requeue(letter.Key)

			return s.summaryAfterRetries()
		},
		want: "8 effects, 0 repeated, 1 poisoned",
	}, {
		name:     "rejecting and discarding",
		sections: []string{"docs/dead-letters.md#give-up-on-an-event", "docs/dead-letters.md#after-an-error", "docs/dead-letters.md#resolve-a-dead-letter"},
		run: func(t *testing.T, s *shop) string {
			letter := s.dayWithDeadLetter(rejectOrderZero)
			require.Equal(t, "attempts", letter.Attempts, 1)

			s.discard(letter.Key)
			s.deliver(letter.Message)

			return s.summaryAfterRetries()
		},
		want: "7 effects, 0 repeated, 1 poisoned",
	}, {
		name:     "editing a payload",
		sections: []string{"docs/dead-letters.md#resolve-a-dead-letter"},
		run: func(t *testing.T, s *shop) string {
			key := s.dayWithDeadLetter(rejectOrderZero).Key
			letter := testdb.Entries(t, s.ib, inbox.Filter{Keys: []inbox.Key{key}})[0]
			require.OK(t, s.ib.RequeueEdited(t.Context(), key, letter.Revision, []byte("100")))

			return s.summaryAfterRetries()
		},
		want: "8 effects, 0 repeated, 1 poisoned",
	}, {
		name:     "erasing a dead letter",
		sections: []string{"docs/dead-letters.md#give-up-on-an-event"},
		run: func(t *testing.T, s *shop) string {
			letter := s.dayWithDeadLetter(rejectOrderZero)

			_, err := s.ib.Erase(t.Context(), letter.Key)
			require.OK(t, err)
			s.deliver(letter.Message)

			erased := testdb.Entries(t, s.ib, inbox.Filter{Keys: []inbox.Key{letter.Key}})[0]
			require.Equal(t, "the message", erased.Message, nil)
			require.Equal(t, "the error", erased.LastError, "")

			return s.summaryAfterRetries()
		},
		want: "7 effects, 0 repeated, 1 poisoned",
	}, {
		name:     "cancelling a postponed event",
		sections: []string{"docs/dead-letters.md#give-up-on-an-event", "docs/dead-letters.md#after-an-error"},
		run: func(t *testing.T, s *shop) string {
			postpone := func(ctx context.Context) error { return inbox.RetryAfter(ctx, time.Hour, errOrderZero) }

			s.open()
			s.startRetried(s.refusingOrderZero(postpone), inbox.WithoutOrder())
			all := s.day()
			require.Eventually(t, "one waiting event", func() bool { return len(testdb.Unfinished(t, s.ib)) == 1 })

			_, err := s.ib.Cancel(t.Context(), testdb.Unfinished(t, s.ib)[0].Key)
			require.OK(t, err)
			s.deliver(all...)

			return s.summaryAfterRetries()
		},
		want: "7 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "skipping the middlewares of the router",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry", "docs/dead-letters.md#keep-the-routers-middlewares"},
		run: func(t *testing.T, s *shop) string {
			s.expected = deadLetterLines
			s.open()
			s.middlewares[0] = s.poisonQueue

			if s.follows {
				s.skipRetryingMiddlewares()
			}

			s.addRetriedBilling(s.refusingOrderZero(rejectOrderZero))
			s.run()
			s.day()
			s.awaitNothingUnfinished()

			return fmt.Sprint("dead letters: ", len(testdb.Dead(t, s.ib)))
		},
		problem: "dead letters: 0",
		want:    "dead letters: 1",
	}, {
		name:     "wrapping the handler in a middleware that writes",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run: func(_ *testing.T, s *shop) string {
			audit := running.Before(s.charge)

			s.open()
			s.skipRetryingMiddlewares()
			s.addRetriedBilling(fixture.WithoutOutputs(audit(message.PassthroughHandler)))

			if s.follows {
				s.middlewares = append(s.middlewares, inbox.PlainOnly(audit))
			} else {
				s.middlewares = append(s.middlewares, audit)
			}

			s.run()
			s.day()

			return s.summaryAfterRetries()
		},
		problem: "8 effects, 8 repeated, 0 poisoned",
		want:    allOnce,
	}, {
		name:     "deriving a context value from the metadata",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run: func(t *testing.T, s *shop) string {
			type accountKey struct{}

			s.open()
			s.skipRetryingMiddlewares()
			s.router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					next := msg.CopyWithContext()
					next.SetContext(context.WithValue(msg.Context(), accountKey{}, msg.Metadata.Get("account")))

					return h(next)
				}
			})
			s.addRetriedBilling(func(msg *message.Message) error {
				if msg.Context().Value(accountKey{}) != msg.Metadata.Get("account") {
					t.Error("the context lacks the account")
				}

				return s.charge(msg)
			})
			s.run()
			s.day()

			return s.summaryAfterRetries()
		},
		want: allOnce,
	}, {
		name:     "giving a handler its own breaker",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry", "docs/dead-letters.md#when-a-dependency-is-down"},
		run: func(t *testing.T, s *shop) string {
			var fixed atomic.Bool
			var refusals atomic.Int32

			s.open()
			s.skipRetryingMiddlewares()
			plain := s.addPlainNeighbour()
			handler := s.addRetriedBilling(func(msg *message.Message) error {
				if !fixed.Load() {
					return errors.New("the provider is down")
				}

				return s.charge(msg)
			})

			// The breaker stays open until the provider is back, however slow the machine is.
			breaker := middleware.NewCircuitBreaker(gobreaker.Settings{
				Timeout:     time.Hour,
				ReadyToTrip: func(gobreaker.Counts) bool { return true },
			})
			untilFixed := func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					if fixed.Load() {
						return h(msg)
					}

					defer refusals.Add(1)

					return breaker.Middleware(h)(msg)
				}
			}

			if s.follows {
				handler.AddMiddleware(inbox.RecordErrors, untilFixed)
			} else {
				s.middlewares = append(s.middlewares, inbox.RecordErrors, untilFixed)
			}

			s.run()
			s.deliver(newOrder(-1))
			require.Eventually(t, "more refusals than attempts", func() bool { return refusals.Load() > 6 })
			plain.Deliver(t, newOrder(-2))
			fixed.Store(true)
			s.day()

			return s.summaryAfterRetries()
		},
		problem: "9 effects, 0 repeated, 1 poisoned",
		want:    "10 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "pausing a consumer",
		sections: []string{"docs/dead-letters.md#pausing-a-consumer"},
		run: func(t *testing.T, s *shop) string {
			s.open()
			require.OK(t, s.ib.Pause(t.Context(), "billing"))
			s.startRetried(s.charge, inbox.WithoutOrder())
			s.day()
			require.Equal(t, "waiting events", len(testdb.Unfinished(t, s.ib)), orders)
			require.OK(t, s.ib.Resume(t.Context(), "billing"))

			return s.summaryAfterRetries()
		},
		want: allOnce,
	}, {
		name:     "keeping the order after a failure",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run: func(_ *testing.T, s *shop) string {
			calls := &callsByKey{shop: s, keyOf: orderingAccount}
			opts := []inbox.SubscriberOption{inbox.WithStoreOnFailure()}

			if s.follows {
				opts = append(opts, inbox.WithOrderingKey(orderingAccount))
			}

			s.open()
			s.startRetried(calls.charge, opts...)
			s.day()

			return calls.summary()
		},
		problem: "out of order",
		want:    allOnce,
	}, {
		name:     "running retries beside new messages",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run:      retryUntilALaterOrder,
		want:     "the later order has run beside the retry",
	}, {
		name:     "giving all messages of AddHandler one key",
		sections: []string{"docs/order.md#one-call-at-a-time"},
		run: func(_ *testing.T, s *shop) string {
			calls := &callsByKey{shop: s, keyOf: func(*message.Message) string { return "all" }}

			s.open()
			s.startRetried(calls.charge, inbox.WithStoreOnFailure(), inbox.WithOrderingKey(calls.keyOf))
			s.day()

			return calls.summary()
		},
		want: allOnce,
	}})
}

// retryUntilALaterOrder has a retry that ends only after the call for a later order has begun.
func retryUntilALaterOrder(t *testing.T, s *shop) string {
	retrying, later := make(chan struct{}), make(chan struct{})

	// SQLite runs one transaction at a time, so the calls meet in a middleware.
	s.open()
	s.middlewares = []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			switch attempt, _ := inbox.AttemptFromContext(msg.Context()); {
			case numberOf(msg) == 1:
				close(later)
			case attempt.Number == 1:
				return nil, errOrderZero
			default:
				close(retrying)
				<-later
			}

			return h(msg)
		}
	}}

	s.addRetried(s.charge, s.retryOptions(inbox.WithConcurrency(16))...)
	s.expected = []string{"overtaken"}
	s.run()

	s.deliver(newOrder(0))
	require.Await(t, "the retry", retrying)
	s.deliver(newOrder(1))
	require.Eventually(t, "both orders", func() bool { return len(s.db.Effects(t)) == 2 })

	return "the later order has run beside the retry"
}

var errOrderZero = errors.New("order 0 is invalid")

// deadLetterLines are the names of the lines that report a dead letter.
var deadLetterLines = []string{"dead-letter", "blocking-dead-letter"}

func rejectOrderZero(ctx context.Context) error { return inbox.Reject(ctx, errOrderZero) }

// refusingOrderZero returns a handler that charges, and then returns the result of refuse for order 0.
func (s *shop) refusingOrderZero(refuse func(context.Context) error) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		err := s.charge(msg)
		if err != nil || numberOf(msg) != 0 {
			return err
		}

		return refuse(msg.Context())
	}
}

// dayWithDeadLetter runs a day on which order 0 dies. The outage begins after that.
func (s *shop) dayWithDeadLetter(refuse func(context.Context) error, opts ...inbox.SubscriberOption) inbox.Entry {
	s.t.Helper()

	if opts == nil {
		opts = append(opts, inbox.WithoutOrder())
	}

	all := newOrders(orders)

	s.expected = deadLetterLines
	s.open()
	s.startRetried(s.refusingOrderZero(refuse), opts...)
	s.deliver(all[:wave]...)
	letter := testdb.AwaitDead(s.t, s.ib, 1)[0]
	require.Eventually(s.t, "the poison copy", func() bool { return s.broker.Distinct("poison") == 1 })
	s.outage.begin()
	s.deliver(all[wave:]...)
	s.outage.await()
	s.deliver(all...)

	return letter
}

func (s *shop) skipRetryingMiddlewares() {
	s.middlewares = []message.HandlerMiddleware{
		inbox.FailuresOnly(s.poisonQueue), inbox.PlainOnly(s.retry), s.ib.Middleware, inbox.PlainOnly(s.timeout),
	}
}

func (s *shop) addRetriedBilling(h message.NoPublishHandlerFunc) *message.Handler {
	s.t.Helper()

	opts := s.retryOptions(inbox.WithoutOrder(), inbox.WithHandlerTimeout(require.Patience))

	return s.addRetried(s.troubled(h), opts...)
}

// addPlainNeighbour adds a handler that relies on the router's middlewares, and returns its source.
func (s *shop) addPlainNeighbour() running.Broker {
	source := running.NewBroker()
	s.router.AddConsumerHandler("shipping", "parcels", source, s.troubled(s.charge))

	return source
}

func (s *shop) awaitNothingUnfinished() {
	s.t.Helper()
	require.Eventually(s.t, "no unfinished events", func() bool { return len(testdb.Unfinished(s.t, s.ib)) == 0 })
}

func (s *shop) summaryAfterRetries() string {
	s.t.Helper()
	s.db.AwaitEmptyQueue(s.t)

	return s.summary()
}

func (s *shop) requeue(key inbox.Key) {
	s.t.Helper()

	_, err := s.ib.Requeue(s.t.Context(), key)
	require.OK(s.t, err)
}

func (s *shop) discard(key inbox.Key) {
	s.t.Helper()

	_, err := s.ib.Discard(s.t.Context(), key)
	require.OK(s.t, err)
}

func (s *shop) forgetBillingOf(order *message.Message) {
	s.t.Helper()

	_, err := s.ib.Forget(s.t.Context(), inbox.Event{Consumer: "billing", Source: "orders", ID: order.UUID})
	require.OK(s.t, err)
}
