package attempt

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// Watchdog limits the time of one attempt at a message (inbox.WithHandlerTimeout). It is paused while the inbox waits
// for the database or for a batch, so outages and other slow handlers in the batch cost no attempts, and it never fires
// during a commit. It is safe for concurrent use.
type Watchdog struct {
	expired context.Context
	expire  func()

	mu      sync.Mutex
	timer   *time.Timer
	left    time.Duration // the time that remained at the last pause or resumption
	resumed time.Time
	pauses  int // the calls of Pause that await their Resume; the clock runs while this is 0
}

// NewWatchdog returns a paused watchdog.
func NewWatchdog(limit time.Duration) *Watchdog {
	expired, cancel := context.WithCancelCause(context.Background())

	return &Watchdog{expired: expired, left: limit, pauses: 1, expire: func() {
		cancel(fmt.Errorf("inbox: the handler exceeded WithHandlerTimeout(%s): %w", limit, context.DeadlineExceeded))
	}}
}

// Context returns a context that ends when the time is used up.
func (w *Watchdog) Context() context.Context { return w.expired }

// Err returns an error once the time is used up. Its result does not change during a pause. A nil watchdog never
// expires.
func (w *Watchdog) Err() error {
	if w == nil {
		return nil
	}

	return context.Cause(w.expired)
}

// Pause stops the clock until a matching Resume, and returns the remaining time.
func (w *Watchdog) Pause() (left time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.pauses++
	if w.pauses == 1 {
		w.left -= time.Since(w.resumed)

		if !w.timer.Stop() {
			w.expire() // the timer has fired, but its goroutine may not have run yet
		}
	}

	return w.left
}

// Resume ends a pause.
func (w *Watchdog) Resume() { w.ResumeWith(0) }

// ResumeWith ends a pause with at least the given time remaining. It gives back the time of a run that is repeated.
func (w *Watchdog) ResumeWith(left time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.left = max(w.left, left)

	w.pauses--
	if w.pauses == 0 {
		w.resumed = time.Now()
		w.timer = time.AfterFunc(w.left, w.expire)
	}
}
