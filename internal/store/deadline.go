package store

import (
	"context"
	"errors"
	"os"
	"time"
)

// ContextErr is ctx.Err for code that explains a driver's error. pgdriver copies the context's deadline to its socket,
// so a statement can time out just before the context's own timer fires. The clock alone is no proof, because a
// hand-written detached context may outlive the deadline that it reports.
func ContextErr(ctx context.Context, driverErr error) error {
	if err := ctx.Err(); err != nil || !errors.Is(driverErr, os.ErrDeadlineExceeded) {
		return err
	}

	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}

	return nil
}
