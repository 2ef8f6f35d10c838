package publish

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Limit returns how long a publisher may take for one call: [Host].Timeout, and a thirtieth of it for each further message. A later
// deadline of the handler still applies.
func (ps *Publishers) Limit(messages []*message.Message) time.Duration {
	const share = 30

	limit := ps.host.Timeout + time.Duration(len(messages)-1)*(ps.host.Timeout/share)

	for _, msg := range messages {
		if deadline, ok := msg.Context().Deadline(); ok {
			limit = max(limit, time.Until(deadline))
		}
	}

	return limit
}

// CancelAfter ends the contexts of messages after limit, unless the timer is stopped. A deadline would also end them after a
// successful call, when a Pub/Sub may have passed them on.
func CancelAfter(limit time.Duration, messages []*message.Message) *time.Timer {
	var cancels []context.CancelCauseFunc

	for _, msg := range messages {
		if msg.Context().Done() == nil { // otherwise the user has given a returned message a context of its own
			ctx, cancel := context.WithCancelCause(msg.Context())
			msg.SetContext(ctx)
			cancels = append(cancels, cancel)
		}
	}

	return time.AfterFunc(limit, func() {
		for _, cancel := range cancels {
			cancel(limitError(limit))
		}
	})
}

func limitError(limit time.Duration) error {
	return fmt.Errorf("the publisher has not answered within %s", limit.Round(time.Millisecond))
}
