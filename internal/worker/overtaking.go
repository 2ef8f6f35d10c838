package worker

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// maxOvertakable limits the failed events that a subscription remembers. A few suffice to notice that they are overtaken.
const maxOvertakable = 64

// overtaking notices when a message is handled before an earlier message that has failed. It is safe for concurrent use.
type overtaking struct {
	off     atomic.Bool // it has been noticed, or the messages have keys
	waiting atomic.Bool // failed is not empty

	mu     sync.Mutex
	failed map[identity.Key]time.Time // the arrivals of events that wait for their retry
}

// noteFailure records an event that is stored for a retry.
func (o *overtaking) noteFailure(key identity.Key, arrived time.Time) {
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

// noteEnd records that an event gets no further retry. It returns true for the first event that was handled directly
// (overtakes) and had arrived after a failed event.
func (o *overtaking) noteEnd(key identity.Key, arrived time.Time, overtakes bool) bool {
	if !o.waiting.Load() {
		return false
	}

	o.mu.Lock()
	defer o.mu.Unlock()

	delete(o.failed, key)
	o.waiting.Store(len(o.failed) > 0)

	for _, earlier := range o.failed {
		if overtakes && earlier.Before(arrived) {
			return !o.off.Swap(true)
		}
	}

	return false
}

var errOvertaken = errors.New("the messages have no ordering key")

// warnOfOvertaking is called after each attempt. It warns once if WithStoreOnFailure changes the order of messages, and the user has
// not said whether that matters.
func (s *subscription) warnOfOvertaking(c completion) {
	d, o := c.delivery, &s.overtaking
	if !s.settings.StoreOnFailure || s.settings.Unordered || s.settings.OrderingKey != nil || o.off.Load() {
		return
	}

	committed := c.stage == attempt.Processed || c.stage == attempt.Publishing || c.stage == attempt.Deleted

	switch direct := !d.hasSlot(); {
	case d.row.orderingKey != 0:
		o.off.Store(true)
	case c.Outcome == store.Returned:
	case !committed && (c.Outcome == store.Retry || c.Outcome == store.Postponed):
		if direct && c.action != attempt.Nack && c.action != attempt.Wait {
			o.noteFailure(d.Event.Key, d.Received)
		}
	case o.noteEnd(d.Event.Key, d.Received, direct && d.State().CommittedBy != attempt.Nobody):
		s.host.Logger.Error("Inbox handled a message before an earlier message that waits for its retry; "+
			"to keep the order, pass WithStoreOnFailure with WithOrderingKey, or use a preset with an ordering key; "+
			"if the order does not matter, pass WithoutOrder", errOvertaken, d.Event.LogFields())
	}
}
