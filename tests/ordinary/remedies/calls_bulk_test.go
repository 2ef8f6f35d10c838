package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// Reports: sidekiq-throttled 36, Hangfire 1183.
func TestManyCallsUnderSubscriber(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "Throttle for a rate limit",
		sections: []string{"docs/remote-calls.md#a-providers-rate-limit"},
		run:      mailUnderARateLimit,
		problem:  "refusals: true",
		want:     "refusals: false",
	}, {
		name:     "a lease for a failover",
		sections: []string{"docs/store-then-process.md#leases"},
		run:      mailThroughAFailover,
		problem:  "2 mails",
		want:     "1 mails",
	}, {
		name:     "an ordering key for a handler that loads and saves",
		sections: []string{"docs/store-then-process.md#add-it"},
		run:      func(t *testing.T, s *shop) string { return loadAndSave{hasKey: s.follows}.run(t, s) },
		problem:  "counted 1 of 2",
		want:     "counted 2 of 2",
	}, {
		name:     "a row lock for a handler that loads and saves",
		sections: []string{"docs/store-then-process.md#add-it"},
		run:      loadAndSave{hasLock: true}.run,
		want:     "counted 2 of 2",
	}})
}

// rateLimit allows a burst of calls, and then a number for each second since start or the first call.
type rateLimit struct {
	burst, perSecond float64

	mu       sync.Mutex
	first    time.Time
	accepted float64
}

func (l *rateLimit) start() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.first = time.Now()
}

func (l *rateLimit) allows() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.first.IsZero() {
		l.first = time.Now()
	}

	if l.accepted+1 > l.burst+l.perSecond*time.Since(l.first).Seconds() {
		return false
	}

	l.accepted++

	return true
}

func mailUnderARateLimit(t *testing.T, s *shop) string {
	const providerRate, instances, backlog = 10, 2, 30

	var refused atomic.Bool

	limit := rateLimit{burst: 10, perSecond: providerRate}
	fleet := [instances]*shop{s, s.newInstance()}

	for _, instance := range fleet {
		instance.openForSlowHandler()
		require.OK(t, instance.ib.Pause(t.Context(), "billing")) // builds the backlog, however slow the machine is

		handler := instance.addSlowHandler(func(msg *message.Message) error {
			if limit.allows() {
				return nil
			}

			refused.Store(true)

			return inbox.RetryAfter(msg.Context(), 200*time.Millisecond, errTooManyRequests)
		})
		if s.follows {
			handler.AddMiddleware(middleware.NewThrottle(providerRate, instances*time.Second).Middleware)
		}

		instance.run()
	}

	s.deliverInTurn(newOrders(backlog)...)
	require.OK(t, s.ib.Resume(t.Context(), "billing"))
	s.db.AwaitEmptyQueue(t)

	return fmt.Sprint("refusals: ", refused.Load())
}

// mailThroughAFailover takes the database from the owner during its call. The other instance has already reconnected.
func mailThroughAFailover(t *testing.T, s *shop) string {
	const failover = 5 * time.Second

	var mail provider

	lease := failover / 5
	if s.follows {
		lease = 2 * failover
	}

	away := make(chan func(), 1)
	start := func(instance *shop) {
		instance.openForSlowHandler()
		instance.addSlowHandler(func(msg *message.Message) error {
			_, err := inbox.Once(msg.Context(), "mail", func(context.Context) ([]byte, error) {
				if mail.send("") == 1 {
					away <- s.outage.unplug()
				}

				return nil, nil
			})

			return err
		}, inbox.WithLease(lease))
		instance.run()
	}

	start(s)
	s.source <- newOrder(0)

	plugIn, end := require.Await(t, "the call", away), time.After(failover)

	start(s.newInstance())

	if s.follows {
		<-end
	} else {
		s.db.AwaitEmptyQueue(t)
	}

	plugIn()
	s.db.AwaitEmptyQueue(t)

	_, mails := mail.counts()

	return fmt.Sprint(mails, " mails")
}

// loadAndSave counts two events in one row. Its fields name the remedy.
type loadAndSave struct{ hasKey, hasLock bool }

func (l loadAndSave) run(t *testing.T, s *shop) string {
	var (
		loads atomic.Int32
		opts  []inbox.SubscriberOption
	)

	accounts, bothHaveLoaded := s.createLayersAccounts(), make(chan struct{})

	pause := require.Patience
	if s.follows { // the second event cannot load meanwhile
		pause = shortLockWait
	}

	if l.hasKey {
		opts = append(opts, inbox.WithOrderingKey(func(*message.Message) string { return "account 1" }))
	}

	count := func(ctx context.Context, tx *sql.Tx) error {
		if l.hasLock {
			if _, err := tx.ExecContext(ctx, "UPDATE "+accounts+" SET version = version + 1 WHERE id = 1"); err != nil {
				return err
			}
		}

		var balance int
		if err := tx.QueryRowContext(ctx, "SELECT balance FROM "+accounts+" WHERE id = 1").Scan(&balance); err != nil {
			return err
		}

		if loads.Add(1) == 2 {
			close(bothHaveLoaded)
		}

		select {
		case <-bothHaveLoaded:
		case <-time.After(pause):
		}

		_, err := tx.ExecContext(ctx, s.db.Bind("UPDATE "+accounts+" SET balance = $1 WHERE id = 1"), balance+1)

		return err
	}

	s.openForSlowHandler()
	s.addSlowHandler(func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return count(msg.Context(), tx) })
	}, opts...)
	s.run()
	s.deliver(newOrder(0), newOrder(1))
	s.db.AwaitEmptyQueue(t)

	return fmt.Sprint("counted ", s.db.Int(t, "SELECT balance FROM "+accounts+" WHERE id = 1"), " of 2")
}
