package worker

import (
	"math/rand/v2"
	"sync"
	"time"
)

// slots are the messages that may still be leased: none while the consumer is paused, and few while the subscription's channel is not
// being read. Otherwise messages would be leased again and again, which would keep them from other processes.
type slots struct {
	mu       sync.Mutex
	free     int
	paused   bool
	noReader bool      // nobody reads
	retryAt  time.Time // when to try again with one message

	abandoned, maxAbandoned int // handlers that still run after their timeout
}

// take reserves up to n slots, and returns how many it got.
func (s *slots) take(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case s.isPausedLocked(), s.noReader && time.Now().Before(s.retryAt):
		return 0
	case s.noReader:
		n = 1
	}

	n = max(0, min(n, s.free)) // a store that was repeated may have leased more
	s.free -= n

	return n
}

func (s *slots) give(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.free += n
}

func (s *slots) available() int {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.free
}

func (s *slots) setPaused(paused bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.paused = paused
}

func (s *slots) isPaused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.isPausedLocked()
}

func (s *slots) isPausedLocked() bool {
	return s.paused || s.abandoned > 0 && s.abandoned >= s.maxAbandoned
}

// addAbandoned changes the number of abandoned handlers, and returns it.
func (s *slots) addAbandoned(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.abandoned += n

	return s.abandoned
}

// readerIsBack records that somebody reads the channel.
func (s *slots) readerIsBack() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.noReader = false
}

// readerIsAway leaves the messages to other processes for about as long as a lease.
func (s *slots) readerIsAway(lease, poll time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	wait := max(lease, poll)
	s.noReader, s.retryAt = true, time.Now().Add(wait/2+rand.N(wait))
}
