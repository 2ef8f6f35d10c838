package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

var _ store.LockKeeper = Engine{}

// These statements take all advisory locks of the session once more, which a holder can always do at once. pg_locks
// shows a key of one bigint with objsubid 1, and a key of two integers with objsubid 2.
const (
	relockForTransaction = `SELECT CASE
		WHEN objsubid = 1 AND mode = 'ShareLock' THEN pg_try_advisory_xact_lock_shared(classid::int8 << 32 | objid::int8)
		WHEN objsubid = 1 THEN pg_try_advisory_xact_lock(classid::int8 << 32 | objid::int8)
		WHEN mode = 'ShareLock' THEN pg_try_advisory_xact_lock_shared(classid::int4, objid::int4)
		ELSE pg_try_advisory_xact_lock(classid::int4, objid::int4) END
		FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`

	relockForSession = `SELECT CASE
		WHEN objsubid = 1 AND mode = 'ShareLock' THEN pg_try_advisory_lock_shared(classid::int8 << 32 | objid::int8)
		WHEN objsubid = 1 THEN pg_try_advisory_lock(classid::int8 << 32 | objid::int8)
		WHEN mode = 'ShareLock' THEN pg_try_advisory_lock_shared(classid::int4, objid::int4)
		ELSE pg_try_advisory_lock(classid::int4, objid::int4) END
		FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`
)

// KeepLocks takes the session's advisory locks as locks of the transaction, which also end behind a proxy that pools
// transactions. The rollback to a savepoint would release such locks. If that matters, they become locks of the session
// instead, and end with the connection.
func (Engine) KeepLocks(ctx context.Context, tx *store.Tx, release store.LockRelease) (bool, error) {
	if !release.MayBeUndone {
		return true, tx.Run(ctx, relockForTransaction)
	}

	tx.Leftovers.Add(1)

	return true, tx.Run(ctx, relockForSession)
}
