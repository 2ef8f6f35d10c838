package bridge

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/ops/doctor"
)

// WithHints returns a context with which Inbox.Check also passes optional advice to report, before it returns.
// Hints change neither its findings nor its error.
func WithHints(ctx context.Context, report func(name, text string)) context.Context {
	return doctor.WithHints(ctx, report)
}
