package mysql

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/store"
)

// withSetting runs the statement set, then fn, and then the statement restore. Until restore has succeeded, the change
// counts as a leftover (see [store.Leftovers]), so the connection is discarded if the session cannot be restored.
func withSetting(ctx context.Context, tx *store.Tx, set, restore string, fn func() error) error {
	tx.Leftovers.Add(1)

	if err := tx.Run(ctx, set); err != nil {
		return err
	}

	err := fn()

	restoring := tx.Run(ctx, restore)
	if restoring == nil {
		tx.Leftovers.Add(-1)
	}

	return errors.Join(err, restoring)
}

// withShortLockWait runs fn with a lock timeout of one second.
func withShortLockWait(ctx context.Context, tx *store.Tx, fn func() error) error {
	return withSetting(ctx, tx, `SET @inbox_lock_wait = @@innodb_lock_wait_timeout, @@innodb_lock_wait_timeout = 1`,
		`SET @@innodb_lock_wait_timeout = @inbox_lock_wait`, fn)
}
