package advice

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// alarmingStreak is the number of different events that must fail in a row before a missing circuit breaker is
// reported.
const alarmingStreak = 20

var errStreak = fmt.Errorf("%d different events have failed in a row", alarmingStreak)

// Streak detects a handler that fails for every event and has no circuit breaker. It is safe for concurrent use.
type Streak struct {
	running atomic.Bool // the handler has failed since its last success

	mu       sync.Mutex
	failed   map[identity.Key]bool
	reported bool
}

// NoteFailure records a failed event of a consumer, and warns if the streak has become alarming.
func (s *Streak) NoteFailure(log *Log, consumer string, key identity.Key, cause error, fields watermill.LogFields) {
	if s.add(key) {
		log.WarnIn(consumer, NoBreaker, errors.Join(errStreak, cause), fields)
	}
}

// add returns true once, for the failure that makes a streak alarming.
func (s *Streak) add(key identity.Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.reported {
		return false
	}

	if !s.running.Swap(true) {
		s.failed = make(map[identity.Key]bool)
	}

	s.failed[key] = true
	s.reported = len(s.failed) == alarmingStreak

	return s.reported
}

// NoteSuccess ends the streak.
func (s *Streak) NoteSuccess() {
	if s.running.Load() {
		s.running.Store(false)
	}
}

// maxOvertakable limits the failed events that a subscription remembers. A few events suffice for a warning.
const maxOvertakable = 64

// Overtaking detects a message that is handled before an earlier message that has failed. It is safe for concurrent
// use.
type Overtaking struct {
	Off     atomic.Bool // set after the warning, or if the messages have ordering keys
	waiting atomic.Bool // failed is not empty

	mu     sync.Mutex
	failed map[identity.Key]time.Time // the arrival times of the events that wait for their retry
}

// NoteFailure records an event that is stored for a retry.
func (o *Overtaking) NoteFailure(key identity.Key, arrived time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.failed == nil {
		o.failed = make(map[identity.Key]time.Time)
	}

	if len(o.failed) < maxOvertakable {
		o.failed[key] = arrived
		o.waiting.Store(true)
	}
}

// NoteEnd records that an event gets no further retry. direct says that the event was committed straight from the
// broker, without being stored. NoteEnd warns if a direct event has arrived after an event that still waits for its
// retry.
func (o *Overtaking) NoteEnd(log *Log, ev identity.Event, key identity.Key, arrived time.Time, direct bool) {
	if o.end(key, arrived, direct) {
		log.WarnAt(Overtaken, ev, nil)
	}
}

// end returns true once, for the first event that overtakes a failed event.
func (o *Overtaking) end(key identity.Key, arrived time.Time, direct bool) bool {
	if !o.waiting.Load() {
		return false
	}

	o.mu.Lock()
	defer o.mu.Unlock()

	delete(o.failed, key)
	o.waiting.Store(len(o.failed) > 0)

	for _, earlier := range o.failed {
		if direct && earlier.Before(arrived) {
			return !o.Off.Swap(true)
		}
	}

	return false
}
