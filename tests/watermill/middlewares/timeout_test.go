package middlewares_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestTimeout(t *testing.T) {
	t.Parallel()

	const short = 2 * time.Second // long enough to begin the transaction and write the effect

	// sleepy returns a handler whose first run waits in the database until the timeout.
	sleepy := func(t *testing.T, s *station, contexts *[]error) func(run int, msg *message.Message) error {
		return func(run int, msg *message.Message) error {
			*contexts = append(*contexts, msg.Context().Err())

			if run > 1 {
				return nil
			}

			err := exec(msg, s.db.SlowQuery())
			if msg.Context().Err() == nil {
				t.Errorf("the query ended before the timeout, with %v", err)
			}

			return err
		}
	}

	t.Run("inside ends the handler, rolls back, and leaves the next attempt a live context", func(t *testing.T) {
		t.Parallel()

		var (
			s        = newStation(t)
			l        log
			contexts []error
			w        = s.work(sleepy(t, s, &contexts))
		)

		s.start(t, w, l.middleware, retry(1).Middleware, s.ib.Middleware, middleware.Timeout(short))
		s.publish(t, newOrder("e1"))

		require.Equal(t, "contexts of the attempts", contexts, []error{nil, nil})
		require.Equal(t, "deliveries", l.deliveries(), []error{nil})
		s.db.RequireOnce(t, "e1")
	})

	t.Run("outside does not end the transaction under a handler that goes on", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		w := s.work(func(_ int, msg *message.Message) error {
			<-msg.Context().Done()

			return nil
		})

		s.start(t, w, middleware.Timeout(short), s.ib.Middleware)
		s.publish(t, newOrder("e1"))

		w.requireRuns(t, 1)
		s.db.RequireOnce(t, "e1")
		s.requireRecorded(t, 1)
	})

	t.Run("danger: outside, the context stays cancelled, and attempts after the first always fail", func(t *testing.T) {
		t.Parallel()

		var (
			s   = newStation(t)
			all log
			l   log
			w   = s.work(sleepy(t, s, new([]error)))
		)

		s.start(t, w, l.middleware, retry(2).Middleware, all.middleware, middleware.Timeout(short), s.ib.Middleware)
		s.publish(t, newOrder("e1"))

		errs := all.deliveries() // two deliveries, the first of three attempts
		require.Equal(t, "attempts", len(errs), 4)

		for _, err := range errs[1:3] {
			if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) {
				t.Errorf("an attempt on a dead context ended with %v", err)
			}
		}

		require.Equal(t, "deliveries", len(l.deliveries()), 2)
		s.db.RequireOnce(t, "e1") // nothing is lost, because the broker's redelivery has a new context
	})
}
