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

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// tests/brokers/cancellations has the rule for a call's errors, on real brokers.
func TestHandlersThatCallAnotherService(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:    "the middleware for a handler that writes",
		page:    "docs/getting-started.md",
		quotes:  []string{"writes rows or publishes", "A chosen handler stops while the database is down."},
		run:     chargeThroughAnOutage,
		problem: "repeated: true, called in the outage: true",
		want:    "repeated: false, called in the outage: false",
	}, {
		name:    "the middleware for a quick call",
		page:    "docs/getting-started.md",
		quotes:  []string{"Duplicates skip the call"},
		engines: []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:     remindThreeTimes,
		problem: "12 calls",
		want:    "4 calls",
	}, {
		name:    "an idempotency key for a quick call",
		page:    "docs/getting-started.md",
		quotes:  []string{"a failed attempt repeats it, so pass an idempotency key"},
		engines: []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:     remindUnderCutConnections,
		problem: "2 calls, 2 reminders, map[0:1]",
		want:    "2 calls, 1 reminders, map[0:1]",
	}, {
		name:    "Subscriber for any call on SQLite",
		page:    "docs/getting-started.md",
		quotes:  []string{"or makes any call on SQLite"},
		engines: []testdb.Engine{testdb.SQLite},
		run:     func(t *testing.T, s *shop) string { return sqliteRemedy{subscriber: s.follows}.run(t, s) },
		problem: "the request is locked out",
		want:    "the request has written",
	}, {
		name:    "Once around each call",
		page:    "docs/getting-started.md",
		quotes:  []string{"with `Once` around each call"},
		run:     mailAndPush,
		problem: "3 mails, 3 pushes, map[0:1]",
		want:    "1 mails, 2 pushes, map[0:1]",
	}, {
		name:    "returning the error of Once",
		page:    "docs/store-then-process.md",
		quotes:  []string{"**Always return `Once`'s error**"},
		run:     pushWhileOnceFails,
		problem: "0 pushes, map[0:1]",
		want:    "1 pushes, map[0:1]",
	}, {
		name:    "logging an optional call's error inside Once",
		page:    "docs/store-then-process.md",
		quotes:  []string{"log its error inside `fn`, and return nil there"},
		run:     pushToARefusedDevice,
		problem: "5 pushes, map[]",
		want:    "1 pushes, map[0:1]",
	}, {
		name:    "calling from a second handler",
		page:    "docs/getting-started.md",
		quotes:  []string{"publish an event, and call the service from a second handler"},
		run:     callAServiceThatReadsTheRow,
		problem: "the service has found 0 rows",
		want:    "the service has found 1 rows",
	}, {
		name:   "a pool that is smaller than the messages in flight",
		page:   "docs/getting-started.md",
		quotes: []string{"Messages beyond that limit wait"},
		run:    chargeABurstOnASmallPool,
		want:   "200 effects, 0 repeated, 0 poisoned",
	}})

	follow(t, []remedy{{
		name:   "the shortest mailer",
		page:   "docs/store-then-process.md",
		quotes: []string{"This is a whole mailer"},
		run:    runTheShortestMailer,
		want:   "5 calls, 4 mails",
	}})
}

// provider is another service, which recognises a repeated idempotency key.
type provider struct {
	mu         sync.Mutex
	calls      int
	deliveries int
	keys       map[string]bool
}

// send returns the number of the call. The key "" is none.
func (p *provider) send(key string) int {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.keys == nil {
		p.keys = make(map[string]bool)
	}

	if key == "" || !p.keys[key] {
		p.deliveries++
	}

	p.keys[key] = true
	p.calls++

	return p.calls
}

func (p *provider) counts() (calls, deliveries int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	return p.calls, p.deliveries
}

// openUnlessCareless leaves the handler of a careless service out of the inbox.
func (s *shop) openUnlessCareless() {
	if s.follows {
		s.open()
	} else {
		s.open(inbox.WithoutHandlers("billing"))
	}
}

func chargeThroughAnOutage(_ *testing.T, s *shop) string {
	var isDown, calledInOutage atomic.Bool

	s.openUnlessCareless()
	s.router.AddConsumerHandler("billing", "orders", s.source, func(msg *message.Message) error {
		if isDown.Load() {
			calledInOutage.Store(true)
		}

		return s.charge(msg)
	})
	s.run()

	order := newOrder(0)
	s.deliver(order)
	s.deliver(order)

	plugIn := s.outage.unplug()
	isDown.Store(true)

	s.outage.running.Go(func() {
		<-time.After(s.outage.length)
		isDown.Store(false)
		plugIn()
	})
	s.deliver(newOrder(1))

	return fmt.Sprint("repeated: ", s.db.Effects(s.t)["0"] > 1, ", called in the outage: ", calledInOutage.Load())
}

// remindThreeTimes has a handler that writes nothing, and gets each event three times.
func remindThreeTimes(_ *testing.T, s *shop) string {
	var pushes atomic.Int32

	s.openUnlessCareless()
	s.router.AddConsumerHandler("billing", "orders", s.source, func(*message.Message) error {
		pushes.Add(1)

		return nil
	})
	s.run()

	for number := range wave {
		order := newOrder(number)
		s.deliver(order, order, order)
	}

	return fmt.Sprint(pushes.Load(), " calls")
}

func remindUnderCutConnections(t *testing.T, s *shop) string {
	var push provider

	s.open()
	s.router.AddConsumerHandler("billing", "orders", s.source, func(msg *message.Message) error {
		key := ""
		if event, _ := inbox.EventFromContext(msg.Context()); s.follows {
			key = inbox.KeyOf(event).String()
		}

		push.send(key)
		s.outage.begin()

		return s.charge(msg)
	})
	s.run()
	s.deliver(newOrder(0))

	calls, reminders := push.counts()

	return fmt.Sprint(calls, " calls, ", reminders, " reminders, ", s.db.Effects(t))
}

// handleOneStoredOrder runs calls under Subscriber, and then writes the order in InTx.
func (s *shop) handleOneStoredOrder(calls func(ctx context.Context) error) {
	s.t.Helper()

	opts := []inbox.SubscriberOption{inbox.WithMaxAttempts(5), inbox.WithBackoff(time.Millisecond, time.Millisecond)}
	if !s.isOrdinary {
		opts = append(opts, inbox.WithPoisonQueue(s.events, "poison"))
	}

	stored, err := s.ib.Subscriber("billing", s.source, opts...)
	require.OK(s.t, err)

	s.router.AddConsumerHandler("billing", "orders", stored, func(msg *message.Message) error {
		if err := calls(msg.Context()); err != nil {
			return err
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.charge(msg) })
	}).AddMiddleware(inbox.RecordErrors)
	s.run()
	s.deliver(newOrder(0))
	require.Eventually(s.t, "the event's end", func() bool { return len(s.db.Effects(s.t))+len(testdb.Dead(s.t, s.ib)) > 0 })
}

// mailAndPush fails the first push, and then the step after the calls.
func mailAndPush(t *testing.T, s *shop) string {
	var mails, pushes, attempts atomic.Int32

	call := func(ctx context.Context, name string, fn func() error) error {
		if !s.follows {
			return fn()
		}

		_, err := inbox.Once(ctx, name, func(context.Context) ([]byte, error) { return nil, fn() })

		return err
	}

	failIf := func(fails bool) error {
		if fails {
			return errFirstAttempt
		}

		return nil
	}

	s.openForSlowHandler()
	s.handleOneStoredOrder(func(ctx context.Context) error {
		attempt := attempts.Add(1)

		if err := call(ctx, "mail", func() error { return failIf(mails.Add(1) == 0) }); err != nil {
			return err
		}

		if err := call(ctx, "push", func() error { return failIf(pushes.Add(1) == 1) }); err != nil {
			return err
		}

		return failIf(attempt == 2)
	})

	return fmt.Sprint(mails.Load(), " mails, ", pushes.Load(), " pushes, ", s.db.Effects(t))
}

// pushWhileOnceFails lets web requests hold the whole pool until the first call of Once has given up.
func pushWhileOnceFails(t *testing.T, s *shop) string {
	var pushes, attempts atomic.Int32

	s.expected = []string{"poll-failed"}
	s.openForSlowHandler()
	s.handleOneStoredOrder(func(ctx context.Context) error {
		if attempts.Add(1) == 1 {
			defer s.fillThePool()()

			var cancel context.CancelFunc

			ctx, cancel = context.WithTimeout(ctx, shortLockWait)
			defer cancel()
		}

		_, err := inbox.Once(ctx, "push", func(context.Context) ([]byte, error) {
			pushes.Add(1)

			return nil, nil
		})
		if s.follows {
			return err
		}

		return nil // after a log line
	})

	return fmt.Sprint(pushes.Load(), " pushes, ", s.db.Effects(t))
}

func (s *shop) fillThePool() (release func()) {
	conns := make([]*sql.Conn, s.pool.Stats().MaxOpenConnections)

	for i := range conns {
		var err error

		conns[i], err = s.pool.Conn(s.t.Context())
		require.OK(s.t, err)
	}

	return func() {
		for _, conn := range conns {
			require.OK(s.t, conn.Close())
		}
	}
}

func pushToARefusedDevice(t *testing.T, s *shop) string {
	var pushes atomic.Int32

	s.openForSlowHandler()
	s.handleOneStoredOrder(func(ctx context.Context) error {
		_, err := inbox.Once(ctx, "push", func(context.Context) ([]byte, error) {
			pushes.Add(1)

			if s.follows {
				return nil, nil // after a log line
			}

			return nil, errors.New("the device is refused")
		})

		return err
	})

	return fmt.Sprint(pushes.Load(), " pushes, ", s.db.Effects(t))
}

func callAServiceThatReadsTheRow(t *testing.T, s *shop) string {
	var found atomic.Int64

	charged := running.NewBroker()

	call := func(*message.Message) error {
		found.Store(int64(s.db.Count(t, "effects")))

		return nil
	}

	s.open()
	s.router.AddConsumerHandler("notifying", "charged", charged, call)
	s.router.AddConsumerHandler("billing", "orders", s.source, func(msg *message.Message) error {
		if !s.follows {
			return errors.Join(s.charge(msg), call(msg))
		}

		return errors.Join(s.charge(msg), s.events.Publish("charged", message.NewMessageWithContext(msg.Context(), "charged", nil)))
	})
	s.run()
	s.deliver(newOrder(0))

	for _, msg := range s.broker.messages("charged") {
		charged.Deliver(t, msg.Copy())
	}

	return fmt.Sprint("the service has found ", found.Load(), " rows")
}

func chargeABurstOnASmallPool(t *testing.T, s *shop) string {
	burst := make([]*message.Message, 200)
	for i := range burst {
		burst[i] = newOrder(i)
	}

	s.pool.SetMaxOpenConns(4)
	s.open()
	s.router.AddConsumerHandler("billing", "orders", s.source, s.charge)
	s.run()
	s.source.Deliver(t, burst...)

	return s.summary()
}

// runTheShortestMailer delivers each order three times. The answer to the first mail is lost.
func runTheShortestMailer(t *testing.T, s *shop) string {
	var mail provider

	s.ib = s.pool.New(t, inbox.WithLogger(s.log))

	require.OK(t, addMailer(s.router, s.ib, s.source, func(_ context.Context, _, key string) error {
		if mail.send(key) == 1 {
			return errFirstAttempt
		}

		return nil
	}))
	s.run()

	for number := range wave {
		order := newOrder(number)
		s.deliver(order, order, order)
	}

	s.db.AwaitEmptyQueue(t)

	calls, mails := mail.counts()

	return fmt.Sprint(calls, " calls, ", mails, " mails")
}
