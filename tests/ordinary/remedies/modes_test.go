package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// TestOtherModes has the advice that differs under AddHandler or Subscriber.
func TestOtherModes(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "moving handlers that share a consumer",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run:      moveHandlersOfOneConsumer,
		problem:  "2 effects, 2 repeated, 0 poisoned",
		want:     "2 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "moving workers on one queue",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run:      moveWorkersOfOneQueue,
		problem:  "map[0:3 1:2]",
		want:     "map[0:1 1:1]",
	}, {
		name:     "moving a named consumer to Subscriber",
		sections: []string{"docs/store-then-process.md#moving-between-the-modes"},
		run:      moveConsumerToSubscriber,
		problem:  "1 effects, 1 repeated, 0 poisoned",
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "beginning a transaction under AddHandler",
		sections: []string{"docs/wiring.md#a-transaction-around-the-handler"},
		run:      beginUnderAddHandler,
		problem:  "once: false",
		want:     "once: true",
	}, {
		name:     "asking for SERIALIZABLE in a middleware",
		sections: []string{"docs/wiring.md#a-transaction-around-the-handler"},
		run:      beginSerializable,
		problem:  "0 effects, 0 repeated, 8 poisoned",
		want:     allOnce,
	}, {
		name:     "replacing returned messages under AddHandler",
		sections: []string{"docs/outputs.md#returned-messages"},
		run:      replaceOutputsUnderAddHandler,
		problem:  "2 invoices",
		want:     "1 invoices",
	}, {
		name:     "correlating an outbox's messages under AddHandler",
		sections: []string{"docs/dead-letters.md#let-the-inbox-retry"},
		run:      correlateUnderAddHandler,
		problem:  "correlated: false",
		want:     "correlated: true",
	}, {
		name:     "nesting InTx under Subscriber",
		sections: []string{"docs/outputs.md#through-a-publisher-or-a-bus"},
		run:      undoUnderSubscriber,
		problem:  "8 rows",
		want:     "15 rows",
	}, {
		name:     "counting after the commit under Subscriber",
		sections: []string{"docs/store-then-process.md#intx"},
		run:      countUnderSubscriber,
		problem:  "0 counted",
		want:     "2 counted",
	}, {
		name:     "recording errors after the middleware",
		sections: []string{"docs/dead-letters.md#handler-errors"},
		run:      skipBehindRecordErrors,
		want:     "7 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "keeping the transaction behind a breaker",
		sections: []string{"docs/dead-letters.md#when-a-dependency-is-down"},
		run: func(_ *testing.T, s *shop) string {
			staysClosed := gobreaker.Settings{ReadyToTrip: func(gobreaker.Counts) bool { return false }}

			s.openForSlowHandler()
			s.addSlowHandler(s.troubled(s.charge)).AddMiddleware(middleware.NewCircuitBreaker(staysClosed).Middleware, s.ib.Middleware)
			s.run()
			s.storedDay()

			return s.summary()
		},
		want: allOnce,
	}, {
		name:     "skipping events behind a breaker",
		sections: []string{"docs/dead-letters.md#when-a-dependency-is-down"},
		run:      skipBehindABreaker,
		problem:  "opened: true",
		want:     "opened: false",
	}, {
		name:     "finishing an old dead letter by hand",
		sections: []string{"docs/remote-calls.md#idempotency-keys"},
		run:      resolveAfterTheKeyExpired,
		problem:  "2 payments, 1 receipts",
		want:     "1 payments, 1 receipts",
	}})
}

func moveHandlersOfOneConsumer(t *testing.T, s *shop) string {
	events := map[string]*message.Message{"billing": newOrder(0), "shipping": newOrder(1)}
	serve := func(s *shop, add func(name string, source running.Broker)) {
		sources := make(map[string]running.Broker)
		for name := range events {
			sources[name] = running.NewBroker()
			add(name, sources[name])
		}

		stop := s.run()
		defer stop()

		for name, event := range events {
			sources[name].Deliver(t, event.Copy())
		}
	}

	s.open(fixture.Consumer("shop"))
	serve(s, func(name string, source running.Broker) { s.router.AddConsumerHandler(name, name, source, s.charge) })

	opts := []inbox.Option{fixture.Consumer("shop")}
	if s.follows {
		opts = append(opts, inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			_, moved := events[ev.Consumer]
			ev.Consumer = "shop"

			return ev, moved
		}))
	}

	next := s.newInstance()
	next.open(opts...)
	next.skipRetryingMiddlewares()
	serve(next, func(name string, source running.Broker) {
		_, err := next.ib.AddConsumerHandler(next.router, name, name, source, next.charge, inbox.WithoutOrder())
		require.OK(t, err)
	})

	return next.summaryAfterRetries()
}

// moveWorkersOfOneQueue delivers an old and a new order to each handler of the queue.
func moveWorkersOfOneQueue(t *testing.T, s *shop) string {
	handled, fresh := newOrder(0), newOrder(1)

	s.open(inbox.WithConsumer(consumerOf))
	s.router.AddConsumerHandler("worker-1", "orders", s.source, s.charge)
	stop := s.run()
	s.deliver(handled)
	stop()

	next := s.newInstance()
	next.open(inbox.WithConsumer(consumerOf))
	next.skipRetryingMiddlewares()

	sources := map[string]running.Broker{"worker-1": running.NewBroker(), "worker-2": running.NewBroker()}
	if s.follows {
		sources = map[string]running.Broker{"worker": running.NewBroker()}
	}

	for name, source := range sources {
		require.OK(t, errorOf(next.ib.AddConsumerHandler(next.router, name, "orders", source, next.charge, inbox.WithoutOrder())))
	}

	next.run()

	for _, source := range sources {
		source.Deliver(t, handled.Copy(), fresh.Copy(), fresh.Copy())
	}

	s.db.AwaitEmptyQueue(t)
	require.Equal(t, "warnings of the new version", s.follows && len(next.warnings()) > 0, false)

	return fmt.Sprint(s.db.Effects(t))
}

func moveConsumerToSubscriber(_ *testing.T, s *shop) string {
	order := newOrder(0)

	s.open(fixture.Consumer("shop"))
	stop := s.start(s.charge)
	s.deliver(order)
	stop()

	name := "billing"
	if s.follows {
		name = "shop"
	}

	next := s.newInstance()
	next.open(fixture.Consumer("shop"))
	next.skipRetryingMiddlewares()

	sub := next.subscriber(name, next.source)
	next.router.AddConsumerHandler(name, "orders", sub, next.charge)
	next.run()
	next.deliver(order)

	return next.summaryAfterRetries()
}

// chargeInOwnTx is a middleware that charges in a transaction of ib.DB, which it commits after the handler.
func (s *shop) chargeInOwnTx(opts *sql.TxOptions) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			return nil, s.inLayersTx(msg.Context(), opts, func(tx *sql.Tx) error {
				if err := s.pool.WriteEffect(msg.Context(), tx, string(msg.Payload)); err != nil {
					return err
				}

				_, err := h(msg)

				return err
			})
		}
	}
}

func doNothing(*message.Message) ([]*message.Message, error) { return nil, nil }

func beginUnderAddHandler(_ *testing.T, s *shop) string {
	var handle message.HandlerFunc = doNothing

	s.open()
	s.skipRetryingMiddlewares()

	if s.follows {
		handle = s.chargeInOwnTx(nil)(handle)
	} else {
		s.middlewares = append(s.middlewares, s.chargeInOwnTx(nil))
	}

	s.addRetriedBilling(fixture.WithoutOutputs(handle))
	s.run()

	order := newOrder(0)
	for range 2 {
		s.deliver(order)
		s.awaitNothingUnfinished()
	}

	return fmt.Sprint("once: ", s.summary() == "1 effects, 0 repeated, 0 poisoned")
}

func beginSerializable(_ *testing.T, s *shop) string {
	strict := &sql.TxOptions{Isolation: sql.LevelSerializable}

	s.open(s.ifFollowing(inbox.WithConsumerTxOptions("billing", strict))...)

	guideInsert(s, s.chargeInOwnTx(strict), false)
	s.start(fixture.WithoutOutputs(doNothing))
	s.deliverInTurn(newOrders(orders)...)

	return s.summary()
}

// startReturningBehind runs an AddHandler that returns an invoice, and has m around its function or on the router.
func (s *shop) startReturningBehind(m message.HandlerMiddleware) (stop func()) {
	s.t.Helper()

	handle := func(msg *message.Message) ([]*message.Message, error) {
		return []*message.Message{newOutputOf(msg)}, nil
	}

	s.skipRetryingMiddlewares()

	if s.follows {
		handle = m(handle)
		m = inbox.PlainOnly(m)
	}

	s.middlewares = append(s.middlewares, m)

	_, err := s.ib.AddHandler(s.router, "billing", "orders", s.source, "invoices", s.events, handle, inbox.WithoutOrder())
	require.OK(s.t, err)

	return s.run()
}

func replaceOutputsUnderAddHandler(_ *testing.T, s *shop) string {
	s.open()
	s.startReturningBehind(func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := h(msg)
			for i, output := range outputs {
				outputs[i] = message.NewMessage(watermill.NewUUID(), output.Payload)
			}

			return outputs, err
		}
	})

	order := newOrder(0)
	s.deliver(order)
	s.deliver(order)

	return fmt.Sprint(s.broker.Distinct("invoices"), " invoices")
}

func correlateUnderAddHandler(_ *testing.T, s *shop) string {
	outbox := new(running.Sink)

	s.open(inbox.WithOutbox(func(*sql.Tx) (message.Publisher, error) { return outbox, nil }))
	s.startReturningBehind(middleware.CorrelationID)

	order := newOrder(0)
	s.deliver(order)
	id := middleware.MessageCorrelationID(outbox.On("invoices")[0])

	return fmt.Sprint("correlated: ", id == middleware.MessageCorrelationID(order))
}

// undoUnderSubscriber writes a bonus and then a charge. It undoes the bonus of order 0.
func undoUnderSubscriber(t *testing.T, s *shop) string {
	s.openForSlowHandler()
	s.startSlow(func(msg *message.Message) error {
		ctx := msg.Context()
		bonusAndCharge := func(*sql.Tx) error {
			err := inbox.InTx(ctx, func(*sql.Tx) error {
				return s.refusingOrderZero(func(context.Context) error { return errOrderZero })(msg)
			})
			if err != nil && !errors.Is(err, errOrderZero) {
				return err
			}

			return inbox.InTx(ctx, func(*sql.Tx) error { return s.charge(msg) })
		}

		if s.follows {
			return inbox.InTx(ctx, bonusAndCharge)
		}

		return bonusAndCharge(nil)
	})
	s.storedDay()

	return fmt.Sprint(s.db.Count(t, "effects"), " rows")
}

func countUnderSubscriber(t *testing.T, s *shop) string {
	var counter atomic.Int64

	count := func(msg *message.Message) error {
		inbox.AfterCommit(msg.Context(), func(context.Context) { counter.Add(1) })

		return nil
	}

	s.openForSlowHandler()

	if s.follows {
		s.addSlowHandler(s.callThenWrite(fixture.WithoutOutputs(doNothing), count))
	} else {
		s.addSlowHandler(s.callThenWrite(count, s.charge))
	}

	stop := s.run()
	s.deliver(newOrder(0), newOrder(1)) // no outage, which may drop the functions
	s.db.AwaitEmptyQueue(t)
	stop() // waits for the handlers, which count after their commit

	return fmt.Sprint(counter.Load(), " counted")
}

func skipBehindRecordErrors(_ *testing.T, s *shop) string {
	s.expected = []string{"record-errors-inside"}
	s.open()
	s.skipRetryingMiddlewares()
	guideInsert(s, inbox.RecordErrors, false)

	skip := func(context.Context) error { return inbox.ErrSkip }
	s.startStoredBilling(s.troubled(s.refusingOrderZero(skip)), s.retryOptions()...)
	s.storedDay()

	return s.summary()
}

func skipBehindABreaker(_ *testing.T, s *shop) string {
	var opened atomic.Bool

	settings := gobreaker.Settings{
		Timeout:       10 * time.Millisecond,
		OnStateChange: func(string, gobreaker.State, gobreaker.State) { opened.Store(true) },
	}
	if s.follows {
		settings.IsSuccessful = func(err error) bool { return err == nil || errors.Is(err, inbox.ErrSkip) }
	}

	s.openForSlowHandler()
	s.addSlowHandler(func(*message.Message) error { return inbox.ErrSkip }).
		AddMiddleware(middleware.NewCircuitBreaker(settings).Middleware)
	s.run()
	s.storedDay()

	return fmt.Sprint("opened: ", opened.Load())
}

// resolveAfterTheKeyExpired has a payment whose answer was lost, at a provider that no longer knows its key.
func resolveAfterTheKeyExpired(t *testing.T, s *shop) string {
	var payments atomic.Int64

	pay := func(msg *message.Message) error {
		_, err := inbox.Once(msg.Context(), "charge", func(ctx context.Context) ([]byte, error) {
			if payments.Add(1) == 1 {
				return nil, inbox.Reject(ctx, errors.New("the answer is lost"))
			}

			return []byte("receipt"), nil
		})

		return err
	}

	s.expected = deadLetterLines
	s.openForSlowHandler()
	s.startSlow(s.callThenWrite(pay, s.charge))

	order := newOrder(0)
	s.deliver(order)
	letter := testdb.AwaitDead(t, s.ib, 1)[0]

	resolve := s.ib.Requeue
	if s.follows {
		require.OK(t, s.write(t.Context(), "0"))

		resolve = s.ib.Discard
	}

	_, err := resolve(t.Context(), letter.Key)
	require.OK(t, err)
	s.deliver(order)
	s.awaitNothingUnfinished()

	return fmt.Sprintf("%d payments, %d receipts", payments.Load(), s.db.Count(t, "effects"))
}
