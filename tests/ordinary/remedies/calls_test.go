package remedies_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// tests/brokers/cancellations has the rule for a call's errors, on real brokers.
func TestCallsUnderTheMiddleware(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "the middleware for a handler that writes",
		sections: []string{"docs/getting-started.md#choose-the-handlers"},
		run:      chargeThroughAnOutage,
		problem:  "repeated: true, called in the outage: true",
		want:     "repeated: false, called in the outage: false",
	}, {
		name:     "the middleware for a quick call",
		sections: []string{"docs/remote-calls.md#calls-to-other-services"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      remindThreeTimes,
		problem:  "12 calls",
		want:     "4 calls",
	}, {
		name:     "an idempotency key for a quick call",
		sections: []string{"docs/remote-calls.md#calls-to-other-services"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      remindUnderCutConnections,
		problem:  "2 calls, 2 reminders, map[0:1]",
		want:     "2 calls, 1 reminders, map[0:1]",
	}, {
		name:     "Once for a quick call without a key",
		sections: []string{"docs/remote-calls.md#calls-to-other-services"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      mailBeforeAFailingWrite,
		problem:  "2 mails, map[0:1]",
		want:     "1 mails, map[0:1]",
	}, {
		name:     "a key beside Once for an interrupted call",
		sections: []string{"docs/remote-calls.md#calls-to-other-services"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      mailInAShutdown,
		problem:  "2 calls, 2 mails, map[0:1]",
		want:     "2 calls, 1 mails, map[0:1]",
	}, {
		name:     "a write that decides whether to call",
		sections: []string{"docs/remote-calls.md#calls-to-other-services"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      chargeForTheLastSeat,
		problem:  "4 charges for one seat",
		want:     "1 charges for one seat",
	}, {
		name:     "checking the handler's own context",
		sections: []string{"docs/shutdown.md#return-a-cancellation"},
		run:      pushInAnErrgroup,
		problem:  "map[]",
		want:     "map[0:1]",
	}, {
		name:     "calling from a second handler",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		run:      callAServiceThatReadsTheRow,
		problem:  "the service has found 0 rows",
		want:     "the service has found 1 rows",
	}, {
		name:     "a pool that is smaller than the messages in flight",
		sections: []string{"docs/wiring.md#the-pool"},
		run:      chargeABurstOnASmallPool,
		want:     "200 effects, 0 repeated, 0 poisoned",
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

// idempotencyKey returns "" in a service that does not follow the advice.
func (s *shop) idempotencyKey(msg *message.Message) string {
	if !s.follows {
		return ""
	}

	event, _ := inbox.EventFromContext(msg.Context())

	return inbox.KeyOf(event).String()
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
	s.startCalm(func(msg *message.Message) error {
		if isDown.Load() {
			calledInOutage.Store(true)
		}

		return s.charge(msg)
	})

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
	s.startCalm(func(*message.Message) error {
		pushes.Add(1)

		return nil
	})

	for number := range wave {
		order := newOrder(number)
		s.deliver(order, order, order)
	}

	return fmt.Sprint(pushes.Load(), " calls")
}

func remindUnderCutConnections(t *testing.T, s *shop) string {
	var push provider

	s.open()
	s.startCalm(func(msg *message.Message) error {
		push.send(s.idempotencyKey(msg))
		s.outage.begin()

		return s.charge(msg)
	})
	s.deliver(newOrder(0))

	calls, reminders := push.counts()

	return fmt.Sprint(calls, " calls, ", reminders, " reminders, ", s.db.Effects(t))
}

func mailBeforeAFailingWrite(t *testing.T, s *shop) string {
	var mails atomic.Int32

	send := func(context.Context) ([]byte, error) {
		mails.Add(1)

		return nil, nil
	}

	s.open()
	s.start(func(msg *message.Message) (err error) { // start fails the first attempt
		if s.follows {
			_, err = inbox.Once(msg.Context(), "mail", send)
		} else {
			_, err = send(msg.Context())
		}

		return errors.Join(err, s.charge(msg))
	})
	s.deliver(newOrder(0))

	return fmt.Sprint(mails.Load(), " mails, ", s.db.Effects(t))
}

// mailInAShutdown cancels the first delivery when the provider has sent the mail, but has not answered.
func mailInAShutdown(t *testing.T, s *shop) string {
	var mail provider

	subscription, shutDown := context.WithCancel(t.Context())
	defer shutDown()

	s.openImpatiently()
	s.startCalm(func(msg *message.Message) error {
		_, err := inbox.Once(msg.Context(), "mail", func(ctx context.Context) ([]byte, error) {
			if mail.send(s.idempotencyKey(msg)) == 1 {
				shutDown()
				<-ctx.Done()
			}

			return nil, ctx.Err()
		})
		if err != nil {
			return err
		}

		return s.charge(msg)
	})

	order := newOrder(0)
	interrupted := s.send(subscription, order)

	require.Await(t, "the nack", interrupted.Nacked())
	s.deliver(order)

	calls, mails := mail.counts()

	return fmt.Sprint(calls, " calls, ", mails, " mails, ", s.db.Effects(t))
}

func chargeForTheLastSeat(t *testing.T, s *shop) string {
	var charges atomic.Int32

	seats := s.db.Table("seats")
	s.db.Exec(t, "CREATE TABLE "+seats+" (id int PRIMARY KEY, free int)")
	s.db.Exec(t, "INSERT INTO "+seats+" VALUES (1, 1)")

	s.open()
	s.startCalm(func(msg *message.Message) error {
		if !s.follows {
			charges.Add(1)
		}

		result, err := s.repo.ExecContext(msg.Context(), "UPDATE "+seats+" SET free = free - 1 WHERE id = 1 AND free > 0")
		if err != nil {
			return err
		}

		reserved, err := result.RowsAffected()
		if s.follows && reserved > 0 {
			charges.Add(1)
		}

		return err
	})
	s.deliver(newOrder(0), newOrder(1), newOrder(2), newOrder(3))

	return fmt.Sprint(charges.Load(), " charges for one seat")
}

func pushInAnErrgroup(t *testing.T, s *shop) string {
	s.open()
	s.startCalm(func(msg *message.Message) error {
		pushes, ctx := errgroup.WithContext(msg.Context())
		pushes.Go(func() error { return errors.New("the device is refused") })

		if s.follows {
			ctx = msg.Context()
		}

		if err := pushes.Wait(); err != nil && (errors.Is(err, context.Canceled) || errors.Is(ctx.Err(), context.Canceled)) {
			return err
		}

		return s.charge(msg)
	})
	s.deliverOnce(newOrder(0))

	return fmt.Sprint(s.db.Effects(t))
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
	s.startCalm(func(msg *message.Message) error {
		if !s.follows {
			return errors.Join(s.charge(msg), call(msg))
		}

		return errors.Join(s.charge(msg), s.events.Publish("charged", message.NewMessageWithContext(msg.Context(), "charged", nil)))
	})
	s.deliver(newOrder(0))

	for _, msg := range s.broker.On("charged") {
		charged.Deliver(t, msg.Copy())
	}

	return fmt.Sprint("the service has found ", found.Load(), " rows")
}

func chargeABurstOnASmallPool(t *testing.T, s *shop) string {
	s.pool.SetMaxOpenConns(4)
	s.open()
	s.startCalm(s.charge)
	s.source.Deliver(t, newOrders(200)...)

	return s.summary()
}
