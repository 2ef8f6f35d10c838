package worker

import (
	"context"
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/semaphore"

	"github.com/watermill-inbox/inbox/internal/core/interrupt"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Workers are the subscribers of one inbox. It is safe for concurrent use.
type Workers struct {
	host       Host
	quarantine quarantine
	calls      calls

	keptLetters   interrupt.Tally[identity.Key] // when each letter of a refused event was last stored
	letterWriters *semaphore.Weighted

	mu            sync.Mutex
	subscribers   map[*subscriber]int // the number of running subscriptions of each subscriber
	subscriptions map[*subscription]struct{}
	serving       map[identity.Key]*subscription // by queue, see serve
	endWatch      func()                         // stops the watch and waits for it; nil without subscriptions
}

// New returns Workers without any subscriber.
func New(host Host) *Workers {
	return &Workers{
		host:          host,
		letterWriters: semaphore.NewWeighted(maxLetterWriters),
		subscribers:   make(map[*subscriber]int),
		subscriptions: make(map[*subscription]struct{}),
		serving:       make(map[identity.Key]*subscription),
	}
}

// Subscriber adds a subscriber. All subscribers of a consumer must have the same settings. wrapped says that the
// handler opens its own transaction, behind the router's middlewares.
func (w *Workers) Subscriber(
	consumer string, broker message.Subscriber, settings Settings, wrapped bool,
) (message.Subscriber, error) {
	s := &subscriber{host: w.host, workers: w, consumer: consumer, broker: broker, settings: settings, wrapped: wrapped}
	s.open, s.close = context.WithCancel(context.Background())

	if err := w.register(s, 0); err != nil {
		return nil, err
	}

	return s, nil
}

// register makes a subscriber's settings binding for its consumer, and counts its new subscriptions: 0 for a new
// subscriber, and 1 in Subscribe.
func (w *Workers) register(s *subscriber, subscriptions int) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	for other := range w.subscribers {
		if other.consumer == s.consumer && !other.settings.same(s.settings) {
			return fmt.Errorf(
				"consumer %q has a subscriber with other settings: all subscribers of a consumer need the same options",
				s.consumer)
		}
	}

	w.subscribers[s] += subscriptions

	return nil
}

// release counts the end of a subscription, and forgets the subscriber with its last subscription: a router does not
// close the subscriber of a handler that is stopped.
func (w *Workers) release(s *subscriber) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.subscribers[s]--
	if w.subscribers[s] <= 0 {
		delete(w.subscribers, s)
	}
}

// Discard forgets a result of Subscriber that is not going to subscribe any more, without closing the broker's
// subscriber.
func (w *Workers) Discard(sub message.Subscriber) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if s, ok := sub.(*subscriber); ok {
		delete(w.subscribers, s)
	}
}

// Wake makes all subscriptions look for messages that have become due.
func (w *Workers) Wake() {
	w.mu.Lock()
	defer w.mu.Unlock()

	for s := range w.subscriptions {
		s.backlogs.wakeAll()
	}
}

// areIdle reports whether all subscriptions are idle.
func (w *Workers) areIdle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	for s := range w.subscriptions {
		if !s.isIdle() {
			return false
		}
	}

	return true
}

// serve makes a subscription the only one of its queue, until it ends. It returns true instead if the queue has another.
func (w *Workers) serve(s *subscription) (isShared bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	// A handler that replaces another may subscribe right after Handler.Stop, before the old lifetime has noticed that.
	if other := w.serving[s.queue]; other != nil && !other.life.isEnding() && other.life.subscribing.Err() == nil {
		return true
	}

	w.serving[s.queue] = s

	context.AfterFunc(s.life.receiving, func() {
		w.mu.Lock()
		defer w.mu.Unlock()

		if w.serving[s.queue] == s {
			delete(w.serving, s.queue)
		}
	})

	return false
}

// start adds a subscription. With the first subscription, the watch begins.
func (w *Workers) start(s *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.subscriptions[s] = struct{}{}

	if w.endWatch == nil {
		var watching sync.WaitGroup

		ctx, cancel := context.WithCancel(context.Background())
		watching.Go(func() { w.watch(ctx) })

		w.endWatch = func() {
			cancel()
			watching.Wait()
		}
	}
}

// stop removes a subscription. The watch ends with the last subscription.
func (w *Workers) stop(s *subscription) {
	w.mu.Lock()
	delete(w.subscriptions, s)

	var endWatch func()
	if len(w.subscriptions) == 0 {
		endWatch = w.endWatch
		w.endWatch = nil
	}

	w.mu.Unlock()

	if endWatch != nil {
		endWatch() // without the mutex, which the watch may be waiting for
	}
}
