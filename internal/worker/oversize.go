package worker

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// MaxStoredBytes is the largest size of a message's payload and metadata together. PostgreSQL limits a value to 1 GiB,
// and needs twice the size of a message to read it.
const MaxStoredBytes = 256 << 20

// sizeLimit is the size that the server allows for a message; 0: any.
type sizeLimit struct {
	bytes   int
	setting string
}

// check returns an [oversizeError] if a message cannot be stored.
func (l sizeLimit) check(msg *message.Message) error {
	size, most, reason := sizeOf(msg), MaxStoredBytes, ""
	if l.bytes > 0 && l.bytes < most {
		most, reason = l.bytes, "; the limit is the server's "+l.setting
	}

	if size <= most {
		return nil
	}

	return oversizeError{fmt.Errorf("inbox: message %q has %d bytes of payload and metadata, more than the %d that can be stored%s",
		identity.Printable(msg.UUID), size, most, reason)}
}

type oversizeError struct{ error }

// maxOversizePause limits the backoff of a message that is too large to store. The message keeps its place in the broker's
// window meanwhile, and the heartbeat shows it for only a minute after each refusal.
const maxOversizePause = 30 * time.Second

// oversized counts the deliveries of messages that are too large to store, for which the database cannot count attempts.
type oversized struct {
	mu       sync.Mutex
	refusals map[oversizedID]int
}

type oversizedID struct {
	event identity.Event
	bytes int // tells most messages without an id apart
}

// count records a refusal, and returns the number of earlier refusals.
func (o *oversized) count(id oversizedID) int {
	const mostRemembered = 1024

	o.mu.Lock()
	defer o.mu.Unlock()

	if o.refusals == nil || len(o.refusals) > mostRemembered {
		o.refusals = make(map[oversizedID]int)
	}

	o.refusals[id]++

	return o.refusals[id] - 1
}

// noteUnstorable returns how long to keep a message that could not be stored before it is nacked.
func (s *subscription) noteUnstorable(arrived *message.Message, cause error) time.Duration {
	if !errors.As(cause, new(oversizeError)) {
		return nackPause
	}

	ev := s.identifyQuietly(s.routedContext(arrived.Context()), arrived)
	ev.Time = time.Time{} // which == cannot compare

	pause := s.settings.backoffAfter(s.oversized.count(oversizedID{ev, sizeOf(arrived)}))

	return max(nackPause, jitter(min(pause, maxOversizePause)))
}
