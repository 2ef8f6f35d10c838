package process

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Watchdog limits the time of one attempt at a message (inbox.WithHandlerTimeout). It is paused while the inbox waits for the
// database or for a batch, so outages and slow neighbours cost no attempts, and it never fires during a commit. It is safe for
// concurrent use.
type Watchdog struct {
	expired context.Context
	expire  func()

	mu      sync.Mutex
	timer   *time.Timer
	left    time.Duration // when it was last paused or resumed
	resumed time.Time
	pauses  int
}

// NewWatchdog returns a paused watchdog.
func NewWatchdog(limit time.Duration) *Watchdog {
	expired, cancel := context.WithCancelCause(context.Background())

	return &Watchdog{expired: expired, left: limit, pauses: 1, expire: func() {
		cancel(fmt.Errorf("inbox: the handler exceeded WithHandlerTimeout(%s): %w", limit, context.DeadlineExceeded))
	}}
}

// Expired is closed when the time is used up.
func (w *Watchdog) Expired() <-chan struct{} { return w.expired.Done() }

// Err returns an error once the time is used up. Its result does not change during a pause.
func (w *Watchdog) Err() error { return context.Cause(w.expired) }

// Pause stops the clock until a matching Resume, and returns the remaining time.
func (w *Watchdog) Pause() (left time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.pauses++; w.pauses == 1 {
		w.left -= time.Since(w.resumed)

		if !w.timer.Stop() {
			w.expire() // without waiting for the timer's goroutine
		}
	}

	return w.left
}

// Resume ends a pause.
func (w *Watchdog) Resume() { w.resumeWith(0) }

// resumeWith ends a pause with at least the given time remaining.
func (w *Watchdog) resumeWith(left time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.left = max(w.left, left)

	if w.pauses--; w.pauses == 0 {
		w.resumed, w.timer = time.Now(), time.AfterFunc(w.left, w.expire)
	}
}

// watch makes the watchdog count only the time in w.Run until stop is called. A run that the inbox repeats gets its time
// back. A run that outlasts the watchdog fails, whatever it returns.
func (w *Work) watch(b *Batches) (stop func()) {
	dog, run := w.Watchdog, w.Run
	left := dog.Pause()

	w.Run = func(ctx context.Context, t *Tx) (outputs []*message.Message, err error) {
		dog.resumeWith(left)

		defer func() {
			dog.Pause()

			if late := dog.Err(); late != nil {
				err = late
			}
		}()

		return run(ctx, t)
	}

	stopAbandoning := context.AfterFunc(dog.expired, func() {
		if b != nil {
			b.abandon(w)
		}
	})

	return func() {
		stopAbandoning()
		dog.Resume()
	}
}

// TimeoutErr returns an error if the handler's time is used up.
func (w *Work) TimeoutErr() error {
	if w.Watchdog == nil {
		return nil
	}

	return w.Watchdog.Err()
}

// txContext returns the context for the event's own transaction. Only the watchdog cancels it.
func (w *Work) txContext() context.Context {
	values := context.WithoutCancel(w.Context)
	if w.Watchdog == nil {
		return values
	}

	return Values{Context: w.Watchdog.expired, Of: values}
}
