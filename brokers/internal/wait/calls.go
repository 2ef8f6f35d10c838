package wait

import (
	"sync"
	"time"
)

// confirmationGrace is how long a publisher's Close waits for the running calls. A router closes a shared publisher
// when the first of its handlers stops, and a call that loses its connection before the broker's confirmation would be
// repeated.
const confirmationGrace = time.Second

// Calls counts the running calls of a client that can be closed. It is safe for concurrent use.
type Calls struct {
	mu      sync.Mutex
	running int
	idle    chan struct{} // made by Refuse, and closed when no call is running

	finished sync.Once
}

// Begin reports whether a call may run. If so, the call must call End. Begin never waits for another call.
func (c *Calls) Begin() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.idle != nil {
		return false
	}

	c.running++

	return true
}

// End ends a call.
func (c *Calls) End() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.running--
	if c.running == 0 && c.idle != nil {
		close(c.idle)
	}
}

// Refuse refuses new calls, and returns a channel that is closed when the running calls have ended.
func (c *Calls) Refuse() (idle <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.idle == nil {
		c.idle = make(chan struct{})

		if c.running == 0 {
			close(c.idle)
		}
	}

	return c.idle
}

// Finish refuses new calls, and waits up to a second for the running calls. All its callers share that time.
func (c *Calls) Finish() {
	c.finished.Do(func() {
		select {
		case <-c.Refuse():
		case <-time.After(confirmationGrace):
		}
	})
}
