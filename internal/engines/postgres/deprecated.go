package postgres

import (
	"context"
	"strconv"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file implements [store.DeprecatedStatements], which the deprecated options need.

// LimitLockWait sets lock_timeout for fn. After an error, the rollback restores it.
func (Engine) LimitLockWait(ctx context.Context, tx *store.Tx, d time.Duration, fn func() error) error {
	const setTimeout = `SELECT set_config('lock_timeout', $1, true)`

	previous, err := store.Get[string](ctx, tx, `SELECT current_setting('lock_timeout')`)
	if err != nil {
		return err
	}

	if err := tx.Run(ctx, setTimeout, strconv.FormatInt(d.Milliseconds(), 10)); err != nil {
		return err
	}

	if err := fn(); err != nil {
		return err
	}

	return tx.Run(ctx, setTimeout, previous)
}

// DeleteSteps deletes an event's rows of the steps table whose names match a LIKE pattern. The deprecated count of
// attempts is stored in such rows; see store/queue/deprecated.go.
func (Engine) DeleteSteps(ctx context.Context, tx *store.Tx, key identity.Key, pattern string) error {
	return tx.Run(ctx, `DELETE FROM {steps} WHERE key = $1 AND step LIKE $2`, key.String(), pattern)
}

// MarkExhausted records that a dead letter ran out of attempts.
func (Engine) MarkExhausted(ctx context.Context, tx *store.Tx, key identity.Key, attempts int) error {
	return tx.Run(ctx, `UPDATE {payloads} SET attempts = $1, rejected = false WHERE key = $2 AND dead_at IS NOT NULL`,
		attempts, key.String())
}
