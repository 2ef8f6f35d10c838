package unfinished_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// newGatedService returns a service whose pool has a gate, and its middleware behind FailuresOnly.
func newGatedService(t *testing.T) (*fixture.Service, message.HandlerMiddleware) {
	t.Helper()

	// With a timeout, even a pool of one connection has a gate.
	s := fixture.New(t, openDatabase(t), fixture.Consumer("billing"), inbox.WithTxTimeout(time.Hour))
	failuresOnly := inbox.FailuresOnly(func(h message.HandlerFunc) message.HandlerFunc { return h })

	return s, func(h message.HandlerFunc) message.HandlerFunc { return failuresOnly(s.Inbox.Middleware(h)) }
}

func TestMessagesThatAreCancelledAtThePoolsGate(t *testing.T) {
	t.Parallel()

	const (
		messages = 100
		patience = 50 * time.Millisecond // of the subscriber
		grace    = 3 * time.Second
	)

	for name, c := range map[string]struct {
		interval, work time.Duration
		handled        int
	}{
		"a shutdown with quick handlers": {work: 10 * time.Millisecond, handled: messages},
		"a shutdown with slow handlers":  {work: 2 * time.Second, handled: 2},
		// The last message arrives after 19.8 s, and may begin until 22.85 s.
		"five times the pool's capacity": {interval: 200 * time.Millisecond, work: time.Second, handled: 23},
	} {
		runInBubble(t, name, func(t *testing.T) {
			s, protect := newGatedService(t)

			var (
				calls      atomic.Int32
				deliveries sync.WaitGroup
			)

			h := protect(func(msg *message.Message) ([]*message.Message, error) {
				calls.Add(1)

				select {
				case <-time.After(c.work):
					return nil, s.Write(msg.Context(), msg.UUID)
				case <-msg.Context().Done():
					return nil, msg.Context().Err()
				}
			})

			for i := range messages {
				deliveries.Go(func() {
					<-time.After(time.Duration(i) * c.interval)

					ctx, cancel := context.WithCancel(t.Context())
					time.AfterFunc(patience, cancel)

					began := time.Now()
					_, _ = h(message.NewMessageWithContext(ctx, fmt.Sprint(i), nil))

					if late := time.Since(began) - patience; late > 2*grace {
						t.Errorf("message %d ended %s after its cancellation", i, late)
					}
				})
			}

			deliveries.Wait()
			require.Equal(t, "handled events", len(s.Effects(t)), c.handled)
			require.Equal(t, "stopped handlers", int(calls.Load())-c.handled, 0)
		})
	}
}

func TestAMessageThatHasExpiredAtThePoolsGateIsNotLookedUp(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		s, protect := newGatedService(t)
		h := protect(func(msg *message.Message) ([]*message.Message, error) {
			<-time.After(10 * time.Second)

			return nil, s.Write(msg.Context(), msg.UUID)
		})

		var original sync.WaitGroup

		original.Go(func() { _, _ = h(message.NewMessage("order", nil)) })
		synctest.Wait()

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)

		_, err := h(message.NewMessageWithContext(ctx, "order", nil))
		original.Wait()

		require.ErrorIs(t, err, context.Canceled)
		s.RequireOnce(t, "order")
	})
}
