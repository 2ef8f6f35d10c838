package timing

import (
	"context"
	"time"
)

type patienceKey struct{}

// Patience returns how long the command line and the console wait for the database before they tell the operator.
func Patience(ctx context.Context) time.Duration {
	if d, ok := ctx.Value(patienceKey{}).(time.Duration); ok {
		return d
	}

	return 10 * time.Second
}

// WithPatience changes [Patience]. Only tests call it. They cannot use [Set], because a command opens its own pool.
func WithPatience(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, patienceKey{}, d)
}
