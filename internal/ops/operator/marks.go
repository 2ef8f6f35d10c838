package operator

import (
	"errors"
	"strings"
)

// A collision letter is the dead letter of a duplicate with another payload, about which nobody has decided yet. It may
// repeat an event that has been handled, so an ordinary requeue skips it. Its last error marks it: that needs no
// migration, and the mark ends when a requeued letter fails in its handler.

// These texts begin the last errors of letters. They are stored data. They are also parts of LIKE patterns, so they
// have no quotes and no wildcards.
const (
	collisionMark           = "inbox: collision letter"
	subscriberCollisionMark = collisionMark + ":"
	middlewareCollisionMark = collisionMark + " of the middleware"

	// RefusalMark makes a version that knows only collision letters skip the letter of a refused event in a requeue.
	// [ScanEntry] removes it.
	RefusalMark = middlewareCollisionMark + ", but publish it only under the SAME id: "
)

// These conditions of SQL, which every engine understands, test the stored message p.
const (
	// IsLetter is true for a collision letter, and for the letter of a refused event, whose mark begins alike.
	IsLetter = `p.dead_at IS NOT NULL AND p.last_error LIKE '` + collisionMark + `%'`
	// IsRefusedLetter is true for the letter of a refused event.
	IsRefusedLetter = `p.dead_at IS NOT NULL AND p.last_error LIKE '` + RefusalMark + `%'`
)

const collisionChoice = ": a duplicate has another payload; discard it if it repeats its event, and otherwise "

// The last errors of collision letters, by who has stored them.
var (
	ErrSubscriberCollision = errors.New(collisionMark + collisionChoice + "run inbox requeue --collisions")
	ErrMiddlewareCollision = errors.New(middlewareCollisionMark + collisionChoice + "publish it under a new id first")
)

// ErrRefusedEvent begins the last error of a refused event's letter, as operators see it.
var ErrRefusedEvent = errors.New("inbox: letter of a refused event")

// WithoutCommand returns a stored error for a tool that requeues a collision letter with a button.
func WithoutCommand(lastError string) string {
	if !strings.HasPrefix(lastError, subscriberCollisionMark) {
		return lastError
	}

	return collisionMark + collisionChoice + "handle it as another event"
}

// MarksRefusal reports whether a last error is that of a refused event's letter. A discarded letter keeps that error.
func MarksRefusal(lastError string) bool {
	return strings.HasPrefix(lastError, ErrRefusedEvent.Error())
}

// wasRefusal reports whether the entry, which has its resolutions, is the letter of a refused event, even if that letter
// has been discarded or erased.
func (e Entry) wasRefusal() bool {
	return MarksRefusal(e.LastError) || e.Erasure != nil && e.Erasure.OfRefusal
}

// IsCollision reports whether the entry is a collision letter.
func (e Entry) IsCollision() bool {
	return e.State == stateDead && strings.HasPrefix(e.LastError, collisionMark)
}

// IsMiddlewareCollision reports whether the entry is a collision letter whose message no subscriber of the inbox has
// received.
func (e Entry) IsMiddlewareCollision() bool {
	return e.IsCollision() && strings.HasPrefix(e.LastError, middlewareCollisionMark)
}
