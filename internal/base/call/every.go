package call

import (
	"sync"
	"time"
)

// Every calls fn after each interval, until fn returns false or stop is called. It has no goroutine between the calls. stop
// waits for a running call, and may be called again.
func Every(interval time.Duration, fn func() (again bool)) (stop func()) {
	var state struct {
		sync.Mutex

		timer   *time.Timer
		stopped bool
	}

	state.Lock()
	defer state.Unlock()

	state.timer = time.AfterFunc(interval, func() {
		state.Lock()
		defer state.Unlock()

		if !state.stopped && fn() {
			state.timer.Reset(interval)
		}
	})

	return func() {
		state.Lock()
		defer state.Unlock()

		state.stopped = true
		state.timer.Stop()
	}
}
