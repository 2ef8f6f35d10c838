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

// SessionSettings compares time zones by a time in winter and in summer. It leaves out SET NAMES utf8, because the driver's
// default includes that character set. The server does not tell whether the DSN or the session has chosen the last two.
func (Engine) SessionSettings() []string {
	return []string{
		`SELECT CONCAT(FROM_UNIXTIME(1767225600), FROM_UNIXTIME(1782864000)),
			CONCAT('time_zone=%27', REPLACE(REPLACE(NULLIF(@@time_zone, @@global.time_zone), '+', '%2B'), '/', '%2F'), '%27')`,
		`SELECT @@sql_mode, CONCAT('sql_mode=%27', NULLIF(@@sql_mode, @@global.sql_mode), '%27')`,
		`SELECT @@character_set_client, CONCAT('charset=', NULLIF(NULLIF(@@character_set_client, 'utf8'), 'utf8mb3'))`,
		`SELECT DATABASE(), CONCAT('/', DATABASE())`,
	}
}
