package timing

import (
	"context"
	"time"
)

// Sleep returns after d, or when ctx ends.
func Sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// IsFake reports whether the caller runs in a bubble of testing/synctest, whose clock has no monotonic reading.
func IsFake() bool {
	now := time.Now()

	return now == now.Round(0) //nolint:staticcheck // Equal would ignore the monotonic reading
}
