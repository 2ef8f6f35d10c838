package worker

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
)

// HandlerContextRecorder exists for released versions of otelinbox, which call FromContext(ctx).SetHandlerContext.
type HandlerContextRecorder struct{ position *attempt.Position }

// FromContext returns the recorder for a message's context.
func FromContext(ctx context.Context) HandlerContextRecorder {
	return HandlerContextRecorder{attempt.From(ctx)}
}

// SetHandlerContext records the context with which a middleware calls the handler, for the steps that are reported later. It
// does nothing unless an inbox subscriber has dispatched the message.
func (r HandlerContextRecorder) SetHandlerContext(ctx context.Context) {
	if a, ok := r.position.Dispatched(); ok {
		a.SetHandlerContext(ctx)
	}
}
