package advice

import (
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// minSequential is how many messages a broker must have delivered one at a time before it is taken for a sequential
// subscriber.
const minSequential = 10

// Overlap detects a handler that its broker calls one message at a time, and that stored messages make concurrent. It
// is safe for concurrent use.
type Overlap struct {
	off atomic.Bool // set after the warning, or once the broker has delivered concurrently

	delivered       atomic.Int64 // counts the messages that came straight from the broker
	direct, running atomic.Int32 // the running calls for such messages, and all running calls
}

// Begin records the start of a call. It warns once if the call overlaps with another call although the broker has
// delivered at least minSequential messages one at a time. direct says that the message comes straight from the broker.
// The caller must call End.
func (o *Overlap) Begin(log *Log, ev identity.Event, direct bool) {
	if o.off.Load() {
		return
	}

	if direct {
		o.delivered.Add(1)

		directCalls := o.direct.Add(1)
		if directCalls > 1 { // the broker itself delivers concurrently
			o.off.Store(true)
		}
	}

	running := o.running.Add(1)
	overlapsWithStored := running > 1 && o.direct.Load() <= 1
	if !overlapsWithStored || o.delivered.Load() < minSequential {
		return
	}

	wasOff := o.off.Swap(true)
	if !wasOff {
		log.WarnAt(ConcurrentCalls, ev, nil)
	}
}

// End records the end of a call.
func (o *Overlap) End(direct bool) {
	if o.off.Load() { // the counts no longer matter
		return
	}

	o.running.Add(-1)
	if direct {
		o.direct.Add(-1)
	}
}
