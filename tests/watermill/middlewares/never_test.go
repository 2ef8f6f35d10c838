package middlewares_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestInstantAck(t *testing.T) {
	t.Parallel()

	t.Run("outside is refused with ErrAlreadyAcked and the handler does not run", func(t *testing.T) {
		t.Parallel()

		var (
			s = newStation(t)
			w = s.work(nil)
			l log
		)

		s.start(t, w, l.middleware, middleware.InstantAck, s.ib.Middleware)
		s.publish(t, newOrder("e1"))

		require.Eventually(t, "the delivery ended", func() bool { return len(l.deliveries()) == 1 })
		require.ErrorIs(t, l.deliveries()[0], inbox.ErrAlreadyAcked)
		w.requireRuns(t, 0)
		s.requireNothing(t)
	})

	t.Run("inside, the ack waits for the commit, so a handler that fails after a write runs again", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		w := s.failing(1)

		s.start(t, w, s.ib.Middleware, middleware.InstantAck)
		s.publish(t, newOrder("e1"))
		s.db.AwaitEffects(t, "e1")
		w.requireRuns(t, 2)
	})
}

// seen is the repository of a Deduplicator. Watermill's own one leaves a goroutine running.
type seen struct{ keys sync.Map }

func (s *seen) IsDuplicate(_ context.Context, key string) (bool, error) {
	_, known := s.keys.LoadOrStore(key, nil)

	return known, nil
}

// Report: camel 24809, where the id stays in memory after the handler has failed.
func TestDeduplicator(t *testing.T) {
	t.Parallel()

	deduplicator := func() message.HandlerMiddleware {
		d := &middleware.Deduplicator{
			KeyFactory: middleware.NewMessageHasherSHA256(1024),
			Repository: &seen{},
			Timeout:    time.Second,
		}

		return d.Middleware
	}

	t.Run("is not needed: without it the failed message is handled by its redelivery, once", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		w := s.failing(1)

		s.start(t, w, s.ib.Middleware)
		s.publish(t, newOrder("e1"))
		s.publish(t, newOrder("e1"))

		w.requireRuns(t, 2)
		s.db.RequireOnce(t, "e1")
	})

	t.Run("danger: outside, it drops the redelivery of a message that failed", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		w := s.failing(1)

		s.start(t, w, deduplicator(), s.ib.Middleware)
		s.publish(t, newOrder("e1"))

		w.requireRuns(t, 1)
		s.requireNothing(t)
	})

	t.Run("danger: inside, the redelivery is even put on record as handled", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		w := s.failing(1)

		s.start(t, w, s.ib.Middleware, deduplicator())
		s.publish(t, newOrder("e1"))

		w.requireRuns(t, 1)
		s.db.RequireOnce(t)
		s.requireRecorded(t, 1)
	})
}
