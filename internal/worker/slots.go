package worker

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// slots counts how many more messages may be leased. It grants none while the consumer is paused, and few while the
// subscription's channel is not being read. Otherwise messages would be leased again and again, which would keep them
// from other processes.
type slots struct {
	paused       atomic.Bool  // an operator has paused the consumer
	abandoned    atomic.Int64 // handlers that still run after their timeout
	maxAbandoned int64

	mu      sync.Mutex
	free    int
	closed  int       // how many of the free slots a serial subscription does not use
	retryAt time.Time // when to try again with one message; zero while somebody reads the channel
}

// take reserves up to n slots, and returns how many it got.
func (s *slots) take(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()

	noReader := !s.retryAt.IsZero()

	switch {
	case s.isPaused(), noReader && time.Now().Before(s.retryAt):
		return 0
	case noReader:
		n = 1
	}

	// free can be negative: a repeated store also finds the messages that its first try has leased, which may be more
	// than it has reserved slots for.
	n = max(0, min(n, s.free-s.closed))
	s.free -= n

	return n
}

// narrow closes all slots but one, before any slot is taken.
func (s *slots) narrow() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.closed = s.free - 1
}

// widen opens the slots that narrow has closed.
func (s *slots) widen() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.closed = 0
}

func (s *slots) give(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.free += n
}

// releaseSlots frees n slots, and triggers a fetch if messages may be due.
func (s *subscription) releaseSlots(n int) {
	s.slots.give(n)
	s.backlogs.wakeBehind(nil)
}

func (s *slots) available() int {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.free
}

// isPaused reports whether an operator has paused the consumer, or too many handlers are abandoned.
func (s *slots) isPaused() bool {
	abandoned := s.abandoned.Load()

	return s.paused.Load() || (abandoned > 0 && abandoned >= s.maxAbandoned)
}

// readerIsBack records that somebody reads the channel.
func (s *slots) readerIsBack() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.retryAt = time.Time{}
}

// readerIsAway records that nobody reads the channel. Messages are left to other processes for about one lease.
func (s *slots) readerIsAway(lease, poll time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	wait := max(lease, poll)
	s.retryAt = time.Now().Add(wait/2 + rand.N(wait))
}
