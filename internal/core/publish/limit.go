package publish

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// CancelAfter ends the contexts of messages after limit, unless stop is called. A deadline would also end them after a
// successful call, when a Pub/Sub may have passed them on. A limit of 0 ends nothing.
func CancelAfter(limit time.Duration, messages []*message.Message) (stop func() (inTime bool)) {
	if limit == 0 {
		return func() bool { return true }
	}

	var cancels []context.CancelCauseFunc

	for _, msg := range messages {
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
