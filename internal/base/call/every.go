package call

import (
	"sync"
	"time"
)

// Every starts a [Repeater], and returns its Stop.
func Every(interval time.Duration, fn func() (again bool)) (stop func()) {
	r := new(Repeater)
	r.Start(interval, fn)

	return r.Stop
}

// Repeater calls a function at intervals, and has no goroutine between the calls. The zero value is ready to start.
type Repeater struct {
	mu      sync.Mutex
	timer   *time.Timer
	stopped bool
}

// Start calls fn after each interval, until fn returns false or Stop is called.
func (r *Repeater) Start(interval time.Duration, fn func() (again bool)) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.timer = time.AfterFunc(interval, func() {
		r.mu.Lock()
		defer r.mu.Unlock()

		if !r.stopped && fn() {
			r.timer.Reset(interval)
		}
	})
}

// Stop must be called after Start. It waits for a running call, and may be called again.
func (r *Repeater) Stop() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.stopped = true
	r.timer.Stop()
}
