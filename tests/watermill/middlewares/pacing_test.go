package middlewares_test

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestThrottle(t *testing.T) {
	t.Parallel()

	t.Run("outside has messages wait without a transaction", func(t *testing.T) {
		t.Parallel()

		const messages = 2

		var (
			s       = newStation(t)
			l       log
			arrived sync.WaitGroup
			open    = make(chan int, messages)
		)

		// All messages must have arrived before the first is handled. A throttle that is older may let two through at once.
		arrived.Add(messages)

		throttle := sync.OnceValue(func() *middleware.Throttle { return middleware.NewThrottle(1, 2*time.Second) })

		meet := func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				arrived.Done()
				arrived.Wait()

				return throttle().Middleware(h)(msg)
			}
		}
		w := s.work(func(int, *message.Message) error {
			open <- s.openTransactions()

			return nil
		})

		s.pubsub = gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{}) // delivers all messages at once
		s.start(t, w, l.middleware, meet, s.ib.Middleware)

		require.OK(t, s.pubsub.Publish(orders, newOrder("e1"), newOrder("e2")))
		require.Equal(t, "transactions open when the first handler ran", require.Await(t, "the first handler", open), 1)
		require.Eventually(t, "all are handled", func() bool { return len(l.deliveries()) == messages })
		s.db.RequireOnce(t, "e1", "e2")
	})
}

func TestCircuitBreaker(t *testing.T) {
	t.Parallel()

	t.Run("inside counts what handlers did, not duplicates, and what it refuses is rolled back", func(t *testing.T) {
		t.Parallel()

		var (
			s        = newStation(t)
			outer    log
			outcomes running.List[error]
		)

		breaker := middleware.NewCircuitBreaker(gobreaker.Settings{
			Timeout:     3 * time.Second, // a redelivery reaches it before, also on a busy machine
			ReadyToTrip: func(c gobreaker.Counts) bool { return c.ConsecutiveFailures == 2 },
			IsSuccessful: func(err error) bool {
				outcomes.Add(err)

				return err == nil
			},
		})

		w := s.work(func(run int, _ *message.Message) error {
			if run == 2 || run == 3 {
				return errBusiness
			}

			return nil
		})

		s.start(t, w, outer.middleware, s.ib.Middleware, breaker.Middleware)
		s.publish(t, newOrder("e1"))

		for range 3 {
			s.publish(t, newOrder("e1"))
		}

		s.publish(t, newOrder("e2")) // fails twice, is refused until the breaker allows an attempt, and succeeds

		isRefusal := func(err error) bool { return errors.Is(err, gobreaker.ErrOpenState) }
		require.Equal(t, "the breaker has opened", slices.ContainsFunc(outer.deliveries(), isRefusal), true)
		require.Equal(t, "outcomes that the breaker counted", outcomes.All(), []error{nil, errBusiness, errBusiness, nil})
		w.requireRuns(t, 4)
		s.db.RequireOnce(t, "e1", "e2")
		s.requireRecorded(t, 2)
	})
}
