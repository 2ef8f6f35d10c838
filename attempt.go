package inbox

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/attempt"
)

// Attempt describes the current attempt at a message.
type Attempt struct {
	// Number starts at 1, and starts there again when a dead letter is requeued. An attempt that does not count (see
	// [WithMaxAttempts] and [RetryAfter]) is repeated with the same number. After a crash, Number can exceed Limit by one.
	Number int
	// Limit is the value of [WithMaxAttempts].
	Limit int
	// ReceivedAt is when the event arrived. With [WithStoreOnFailure], later attempts see the time at which it was stored.
	ReceivedAt time.Time
}

// IsLast reports whether the message becomes a dead letter if this attempt fails.
func (a Attempt) IsLast() bool { return a.Limit > 0 && a.Number >= a.Limit }

// AttemptFromContext returns the current attempt, given the context of a message from [Inbox.AddHandler] or
// [Inbox.Subscriber]. It returns false for other messages, whose attempts the inbox does not count.
//
// To compensate on the last attempt, write the compensation and return nil: an error would roll it back.
func AttemptFromContext(ctx context.Context) (a Attempt, ok bool) {
	current, ok := attempt.From(ctx).Dispatched()
	if !ok {
		return Attempt{}, false
	}

	return Attempt{Number: current.State().Claim.Number(), Limit: current.Policy.MaxAttempts, ReceivedAt: current.Received}, true
}
