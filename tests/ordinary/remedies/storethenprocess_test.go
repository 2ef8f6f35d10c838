package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestStoreThenProcess(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "paying once beside a plain handler",
		sections: []string{"docs/store-then-process.md#add-it", "docs/remote-calls.md#calls-to-other-services", "docs/remote-calls.md#idempotency-keys", "docs/remote-calls.md#once", "docs/store-then-process.md#intx"},
		run: func(t *testing.T, s *shop) string {
			var charges sync.Map // the idempotency key of each order

			pay := func(msg *message.Message) error {
				event, _ := inbox.EventFromContext(msg.Context())
				_, err := inbox.Once(msg.Context(), "charge", func(ctx context.Context) ([]byte, error) {
					key, known := charges.LoadOrStore(msg.UUID, inbox.KeyOf(event))
					if !known {
						return nil, inbox.RetryAfter(ctx, time.Millisecond, errors.New("the answer is lost"))
					}

					if key != inbox.KeyOf(event) {
						t.Errorf("order %s is charged twice", msg.Payload)
					}

					return []byte("receipt"), nil
				})

				return err
			}

			s.openForSlowHandler()

			if !s.follows {
				s.middlewares[0] = s.poisonQueue
			}

			plain := s.addPlainNeighbour()
			s.startSlow(s.callThenWrite(pay, s.charge))

			parcel := newOrder(-1)
			plain.Deliver(t, parcel.Copy(), parcel.Copy())
			s.storedDay()

			return fmt.Sprintf("complete: %t", s.summary() == "9 effects, 0 repeated, 0 poisoned")
		},
		problem: "complete: false",
		want:    "complete: true",
	}, {
		name:     "giving the middleware to a handler without InTx",
		sections: []string{"docs/store-then-process.md#add-it"},
		run: func(_ *testing.T, s *shop) string {
			s.openForSlowHandler()

			handler := s.addSlowHandler(s.troubled(s.charge))
			if s.follows {
				handler.AddMiddleware(s.ib.Middleware)
			}

			s.run()
			s.storedDay()

			return s.summary()
		},
		problem: "8 effects, 8 repeated, 0 poisoned",
		want:    allOnce,
	}, {
		name:     "giving the middleware to a handler that only publishes",
		sections: []string{"docs/store-then-process.md#add-it"},
		run: func(t *testing.T, s *shop) string {
			s.openForSlowHandler()

			handler := s.addSlowHandler(s.troubled(func(msg *message.Message) error {
				receipt := message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), msg.Payload)

				return s.events.Publish("receipts", receipt)
			}))
			if s.follows {
				handler.AddMiddleware(s.ib.Middleware)
			}

			s.run()
			s.storedDay()
			require.Eventually(t, "the receipts", func() bool { return s.broker.Distinct("receipts") >= orders })

			return fmt.Sprint("extra receipts: ", s.broker.Distinct("receipts") > orders)
		},
		problem: "extra receipts: true",
		want:    "extra receipts: false",
	}, {
		name:     "skipping a stored event",
		sections: []string{"docs/store-then-process.md#add-it"},
		run: func(_ *testing.T, s *shop) string {
			s.openForSlowHandler()
			s.startSlow(s.callThenWrite(func(msg *message.Message) error {
				if numberOf(msg) == 0 {
					return inbox.ErrSkip
				}

				return nil
			}, s.charge))
			s.storedDay()

			return s.summary()
		},
		want: "7 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "publishing inside InTx",
		sections: []string{"docs/store-then-process.md#intx"},
		run: func(t *testing.T, s *shop) string {
			s.openForSlowHandler()
			s.startSlow(func(msg *message.Message) error {
				publish := s.troubled(func(msg *message.Message) error {
					return s.events.Publish("receipts", message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), msg.Payload))
				})

				return inbox.InTx(msg.Context(), func(*sql.Tx) error { return publish(msg) })
			})
			s.storedDay()
			require.Eventually(t, "the receipts", func() bool { return s.broker.Distinct("receipts") >= orders })

			return fmt.Sprint("extra receipts: ", s.broker.Distinct("receipts") > orders)
		},
		want: "extra receipts: false",
	}, {
		name:     "limiting an attempt",
		sections: []string{"docs/store-then-process.md#hung-handlers"},
		run: func(_ *testing.T, s *shop) string {
			var hung atomic.Bool

			hangOnce := func(msg *message.Message) error {
				if !hung.Swap(true) {
					<-msg.Context().Done()
				}

				return msg.Context().Err()
			}

			s.expected = []string{"handler-timed-out"}
			s.openForSlowHandler()
			s.addSlowHandler(s.callThenWrite(hangOnce, s.charge),
				inbox.WithHandlerTimeout(time.Second), inbox.WithMaxAttempts(50))
			s.run()
			s.storedDay()

			return s.summary()
		},
		want: allOnce,
	}, {
		name:     "delaying a message",
		sections: []string{"docs/store-then-process.md#delayed-messages"},
		run: func(t *testing.T, s *shop) string {
			reminder := newOrder(-1)
			delay.Message(reminder, delay.For(24*time.Hour))

			s.open()
			s.startRetried(s.charge, inbox.WithoutOrder())
			s.deliver(reminder)
			s.day()
			require.Eventually(t, "one waiting event", func() bool { return len(testdb.Unfinished(t, s.ib)) == 1 })

			wait := time.Until(testdb.Unfinished(t, s.ib)[0].NextAttemptAt)
			require.Equal(t, "the wait", wait.Round(time.Hour), 24*time.Hour)

			return s.summary()
		},
		want: allOnce,
	}, {
		name:     "moving from Subscriber to the middleware",
		sections: []string{"docs/store-then-process.md#moving-between-the-modes", "docs/shutdown.md#the-grace-period"},
		run: func(t *testing.T, s *shop) string {
			s.pool.SetDuration(t, "CloseGrace", 10*time.Millisecond)
			s.openForSlowHandler()
			stop := s.startSlow(func(msg *message.Message) error {
				<-msg.Context().Done()

				return msg.Context().Err()
			})
			all := s.day()
			stop()

			if s.follows {
				between := newShop(t, s.db, true)
				between.open()
				stop = between.startRetried(between.charge, inbox.WithoutOrder())
				s.db.AwaitEmptyQueue(t)
				stop()
			}

			last := newShop(t, s.db, true)
			last.open()
			last.start(last.charge)

			if s.follows {
				last.deliver(all...)
			}

			last.day()

			return fmt.Sprint(s.db.Count(t, "effects"), " charges for two days")
		},
		problem: "8 charges for two days",
		want:    "16 charges for two days",
	}})
}

// shortRemedyLease limits the wait for a message whose lease was taken just as the outage began.
const shortRemedyLease = 5 * time.Second

// openForSlowHandler is open with the router of docs/store-then-process.md.
func (s *shop) openForSlowHandler(opts ...inbox.Option) {
	s.t.Helper()
	s.open(opts...)

	s.middlewares = []message.HandlerMiddleware{
		inbox.FailuresOnly(s.poisonQueue), inbox.RecordErrors,
		inbox.PlainOnly(s.retry), inbox.PlainOnly(s.ib.Middleware), inbox.PlainOnly(s.timeout),
	}

	if s.isOrdinary {
		s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(nil), inbox.RecordErrors, inbox.PlainOnly(s.ib.Middleware)}
	}
}

func (s *shop) addSlowHandler(h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) *message.Handler {
	s.t.Helper()

	opts = append(s.retryOptions(inbox.WithConcurrency(16)), opts...)
	sub := s.subscriber("billing", s.source, opts...)

	s.router.AddMiddleware(s.middlewares...) // before the handler's own middlewares
	s.middlewares = nil

	return s.router.AddConsumerHandler("billing", "orders", sub, h)
}

// startSlow is addSlowHandler followed by run.
func (s *shop) startSlow(h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) (stop func()) {
	s.t.Helper()
	s.addSlowHandler(h, opts...)

	return s.run()
}

// callThenWrite returns a handler that runs call, and then write in InTx. Each message's first write is rolled back.
func (s *shop) callThenWrite(call, write message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		if err := call(msg); err != nil {
			return err
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.troubled(write)(msg) })
	}
}

// storedDay is day for a handler that runs after the ack. It returns when all orders are handled.
func (s *shop) storedDay() {
	s.t.Helper()

	all := newOrders(orders)

	for range 2 {
		s.deliver(all...)
		s.db.AwaitEmptyQueue(s.t)
	}
}
