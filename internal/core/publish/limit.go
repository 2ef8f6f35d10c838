package publish

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// CancelAfter limits a publisher's call: it cancels the contexts of messages after limit, unless stop is called first.
// stop reports whether it came in time. A limit of 0 cancels nothing.
//
// CancelAfter uses a timer, because a context's deadline cannot be withdrawn. A deadline would also end the contexts
// after a successful call, when an in-memory Pub/Sub may have passed them on to other handlers.
func CancelAfter(limit time.Duration, messages []*message.Message) (stop func() (inTime bool)) {
	if limit == 0 {
		return func() bool { return true }
	}

	var cancels []context.CancelCauseFunc

	for _, msg := range messages {
		// The inbox removes the cancellation from the contexts of outputs. So a context that can end is one that the
		// user has given to a returned message, and it stays as it is.
		canAlreadyEnd := msg.Context().Done() != nil
		if !canAlreadyEnd {
			ctx, cancel := context.WithCancelCause(msg.Context())
			msg.SetContext(ctx)
			cancels = append(cancels, cancel)
		}
	}

	timer := time.AfterFunc(limit, func() {
		for _, cancel := range cancels {
			cancel(limitError(limit))
		}
	})

	return timer.Stop
}

func limitError(limit time.Duration) error {
	return fmt.Errorf("the publisher has not answered within %s", limit.Round(time.Millisecond))
}
