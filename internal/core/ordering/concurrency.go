package ordering

import (
	"context"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Concurrency records whether the user has asked for concurrent calls in one subscription. The options that do so
// belong partly to the inbox and partly to the subscribers of brokers/, and each side has to follow the other side's
// options. So both share this value through the context of Subscribe, which also passes decorators. It is safe for
// concurrent use.
type Concurrency struct {
	handler string // the handler in the context of Subscribe, normally none
	allowed atomic.Bool
}

type concurrencyKey struct{}

// WithConcurrency returns the context for a Subscribe, and the value that the subscriber finds in that context.
func WithConcurrency(ctx context.Context, allowed bool) (context.Context, *Concurrency) {
	c := &Concurrency{handler: message.HandlerNameFromCtx(ctx)}
	c.allowed.Store(allowed)

	return context.WithValue(ctx, concurrencyKey{}, c), c
}

// ConcurrencyOf returns the value of [WithConcurrency] in the context of a Subscribe, or else a new value. A handler
// that subscribes with the context of its message does not inherit the value of its own subscription.
func ConcurrencyOf(ctx context.Context) *Concurrency {
	c, ok := ctx.Value(concurrencyKey{}).(*Concurrency)
	if !ok || c.handler != message.HandlerNameFromCtx(ctx) {
		return &Concurrency{}
	}

	return c
}

// Allow records that an option asks for concurrent calls.
func (c *Concurrency) Allow() { c.allowed.Store(true) }

// IsAllowed reports whether an option of either side asks for concurrent calls.
func (c *Concurrency) IsAllowed() bool { return c.allowed.Load() }
