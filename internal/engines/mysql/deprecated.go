package mysql

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file implements [store.DeprecatedStatements], which the deprecated options need.

// LimitLockWait sets innodb_lock_wait_timeout for fn, in whole seconds. If it cannot be restored, the connection is
// discarded.
func (Engine) LimitLockWait(ctx context.Context, tx *store.Tx, d time.Duration, fn func() error) error {
	const setTimeout = `SET @inbox_claim_wait = @@innodb_lock_wait_timeout, @@innodb_lock_wait_timeout = %.0f`

	return withSetting(ctx, tx, fmt.Sprintf(setTimeout, math.Ceil(d.Seconds())),
		`SET @@innodb_lock_wait_timeout = @inbox_claim_wait`,
		fn)
}

// DeleteSteps deletes an event's rows of the steps table whose names match a LIKE pattern. The deprecated count of
// attempts is stored in such rows; see store/queue/deprecated.go.
func (Engine) DeleteSteps(ctx context.Context, tx *store.Tx, key identity.Key, pattern string) error {
	return tx.Run(ctx, `DELETE FROM {steps} WHERE "key" = ? AND step LIKE ?`, key[:], pattern)
}

// MarkExhausted records that a dead letter ran out of attempts.
func (Engine) MarkExhausted(ctx context.Context, tx *store.Tx, key identity.Key, attempts int) error {
	return tx.Run(ctx, `UPDATE {payloads} SET attempts = ?, rejected = false WHERE "key" = ? AND dead_at IS NOT NULL`,
		attempts, key[:])
}
