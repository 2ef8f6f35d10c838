// Package wait has helpers with which the broker modules sleep, wait for requests, and wake a goroutine.
package wait

import (
	"context"
	"fmt"
	"time"
)

// Sleep returns after d, or when ctx ends. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}

	return ctx.Err() == nil
}

// Answer returns the result of a request that cannot be interrupted. If ctx ends first, the request continues in the
// background, and Answer returns the error of ctx, prefixed with the text in unanswered.
func Answer(ctx context.Context, unanswered string, request func() error) error {
	answer := make(chan error, 1)

	go func() { answer <- request() }()

	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", unanswered, ctx.Err())
	}
}

// Signal wakes the receiver of a channel with a buffer of one. It never blocks.
func Signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
