package worker

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// A message cannot be stored if it is too large, which sizeLimit.check finds out beforehand, or if the database refuses
// it. The message is then nacked, and the broker delivers it again. noteUnstorable chooses the pause before the nack,
// which grows with each delivery, and tells the consumer's heartbeat that the message is stuck.

// MaxStoredBytes is the largest size of a message's payload and metadata together. PostgreSQL limits a value to 1 GiB,
// and needs twice the size of a message to read it.
const MaxStoredBytes = 256 << 20

// sizeLimit is the server's limit for a message, with the name of its setting. Zero bytes means no limit.
type sizeLimit struct {
	bytes   int
	setting string
}

// check returns an [oversizeError] if a message cannot be stored.
func (l sizeLimit) check(msg *message.Message) error {
	size := wire.Size(msg)
	most := MaxStoredBytes
	reason := ""
	if l.bytes > 0 && l.bytes < most {
		most = l.bytes
		reason = "; the limit is the server's " + l.setting
	}

	if size <= most {
		return nil
	}

	return oversizeError{fmt.Errorf(
		"inbox: message %q has %d bytes of payload and metadata, more than the %d that can be stored%s",
		identity.Printable(msg.UUID), size, most, reason)}
}

type oversizeError struct{ error }

// maxOversizePause limits the backoff of a message that is too large to store. The message keeps its place in the
// broker's window meanwhile, and the heartbeat shows it for only a minute after each refusal.
const maxOversizePause = 30 * time.Second

// unstorable counts the deliveries of messages that could not be stored, for which the database cannot count attempts.
type unstorable struct {
	mu       sync.Mutex
	refusals map[unstorableID]int
}

type unstorableID struct {
	event identity.Event
	bytes int // tells most messages without an id apart
}

// count records a refusal, and returns the number of earlier refusals.
func (u *unstorable) count(id unstorableID) int {
	const mostRemembered = 1024

	u.mu.Lock()
	defer u.mu.Unlock()

	if u.refusals == nil || len(u.refusals) > mostRemembered {
		u.refusals = make(map[unstorableID]int)
	}

	u.refusals[id]++

	return u.refusals[id] - 1
}

// noteUnstorable returns how long to keep a message that could not be stored before it is nacked.
func (s *subscription) noteUnstorable(arrived *message.Message, cause error) time.Duration {
	// Unlike copyOf, Copy does not duplicate the payload, which may be huge.
	ev := s.identifyQuietly(s.routedContext(arrived.Context()), arrived.Copy())
	ev.Time = time.Time{} // times cannot be compared with ==, as a map key needs

	earlier := s.unstorable.count(unstorableID{ev, wire.Size(arrived)})
	isOversize := errors.As(cause, new(oversizeError))
	if isOversize || earlier > 0 {
		s.host.Activity.Of(s.consumer).NoteStuck(ev.ID, cause)
	}

	if !isOversize { // the failure may be brief, so the pause starts short
		return min(nackPause<<min(earlier, 10), maxNackPause)
	}

	return max(nackPause, jitter(min(s.settings.backoffAfter(earlier), maxOversizePause)))
}
