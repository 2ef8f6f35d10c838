package prefetch_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// startStored starts a service that does the work in store-then-process mode.
func (r *route) startStored(w *work, o options, behave func(*message.Message) error, opts ...inbox.SubscriberOption) (stop func()) {
	w.Helper()

	sub, err := r.subscriber(o)
	require.OK(w, err)

	stored, err := w.inbox.Subscriber("billing", sub, opts...)
	require.OK(w, err)

	return w.start(stored, r.topic, behave)
}

func TestStoreThenProcessBehindAPrefetchingSubscriber(t *testing.T) {
	t.Parallel()

	t.Run("loses and doubles nothing when it is restarted", func(t *testing.T) {
		t.Parallel()
		onEach(t, func(t *testing.T, r *route) {
			w := newWork(t, inbox.WithBatching(64))
			w.expect(ids("m", 600)...)
			r.publish(w.ids...)

			stop := r.startStored(w, prefetchOf(64), nil)
			w.awaitDoneCount(100)
			stop() // while some messages are in the broker, some are stored, and some are being handled
			r.startStored(w, prefetchOf(64), nil)
			w.awaitDone()
			w.requireOnce()
		})
	})

	t.Run("keeps the order of its own keys while no store fails", func(t *testing.T) {
		t.Parallel()
		onEach(t, func(t *testing.T, r *route) {
			const keys, each = 5, 20

			w := newWork(t)

			w.expectKeys(keys, each)

			r.publish(w.ids...)

			var mu sync.Mutex

			next := map[string]int{}
			r.startStored(w, prefetchOf(64), func(msg *message.Message) error {
				mu.Lock()
				defer mu.Unlock()

				if want := fmt.Sprintf("%s-%d", keyOf(msg), next[keyOf(msg)]); msg.UUID != want {
					t.Errorf("%s is handled when %s is next", msg.UUID, want)
				}

				next[keyOf(msg)]++

				return nil
			}, inbox.WithOrderingKey(keyOf))
			w.awaitDone()
			w.requireOnce()
		})
	})
}
