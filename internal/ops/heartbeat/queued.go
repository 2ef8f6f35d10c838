package heartbeat

import (
	"sync"
	"time"
)

// QueueTime adds up how long an attempt's transactions have waited behind other handlers. It is safe for concurrent
// use, and its zero value is ready.
type QueueTime struct {
	mu    sync.Mutex
	ended time.Duration // the sum of the waits that have ended
	since time.Time     // when the current wait began, or zero
}

// Start begins a wait.
func (q *QueueTime) Start() {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.since = time.Now()
}

// Stop ends the wait that Start has begun.
func (q *QueueTime) Stop() {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.ended += time.Since(q.since)
	q.since = time.Time{}
}

// Total returns the sum of all waits, including the current wait.
func (q *QueueTime) Total() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.since.IsZero() {
		return q.ended
	}

	return q.ended + time.Since(q.since)
}
