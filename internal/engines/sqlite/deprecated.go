package sqlite

import (
	"context"
	"errors"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file implements [store.DeprecatedStatements], which the deprecated options need. LimitLockWait must stay even
// without these options, because [Engine.ProbeWrites] calls it too.

// LimitLockWait sets the connection's busy_timeout for fn.
func (Engine) LimitLockWait(ctx context.Context, tx *store.Tx, d time.Duration, fn func() error) error {
	previous, err := busyTimeout(ctx, tx)
	if err != nil {
		return err
	}

	err = setBusyTimeout(ctx, tx, d.Milliseconds())
	if err == nil {
		err = fn()
	}

	restoreErr := setBusyTimeout(context.WithoutCancel(ctx), tx, previous)

	return errors.Join(err, restoreErr)
}

// DeleteSteps deletes an event's rows of the steps table whose names match a LIKE pattern. The deprecated count of
// attempts is stored in such rows; see store/queue/deprecated.go.
func (Engine) DeleteSteps(ctx context.Context, tx *store.Tx, key identity.Key, pattern string) error {
	return tx.Run(ctx, `DELETE FROM {steps} WHERE key = ?1 AND step LIKE ?2`, key[:], pattern)
}

// MarkExhausted records that a dead letter ran out of attempts.
func (Engine) MarkExhausted(ctx context.Context, tx *store.Tx, key identity.Key, attempts int) error {
	return tx.Run(ctx, `UPDATE {payloads} SET attempts = ?1, rejected = false WHERE key = ?2 AND dead_at IS NOT NULL`,
		attempts, key[:])
}
