package postgres

import (
	"context"
	"database/sql/driver"

	"github.com/watermill-inbox/inbox/internal/store"
)

// A batch holds the locks of several events, so it must not wait long for another transaction's locks. Its claim sets a
// lock timeout (setLockTimeout). The user's SQL can suppress that timeout's error, so package batch measures how long
// the user's code runs. RunDeferred lets it measure deferred triggers too.

// setLockTimeout is the last column of a batch's claim, and so is evaluated after the rows are written. It sets the
// server's lock_timeout, and returns the new value. The claim has the wanted milliseconds in a CTE named requested; 0
// changes nothing.
//
// The timeout is at most half of deadlock_timeout (500 ms for each of its seconds), so that a batch normally gives way
// before the server chooses another transaction as a deadlock's victim.
const setLockTimeout = `COALESCE((SELECT set_config('lock_timeout',
		least(lock_timeout, ceil(500 * extract(epoch FROM current_setting('deadlock_timeout')::interval)))::text, true)
	FROM requested WHERE lock_timeout > 0), '0')`

// RunDeferred runs the triggers that would otherwise run in the commit, so that a batch can time them against its lock
// timeout before it commits. It also reports whether this is still the transaction that has claimed the events, as
// [Engine.IsOpen] does if its argument thorough is set.
func (Engine) RunDeferred(ctx context.Context, tx *store.Tx) (open bool, err error) {
	const runDeferred = `SET CONSTRAINTS ALL IMMEDIATE`

	if !acceptsScripts(tx) {
		if err := tx.Run(ctx, runDeferred); err != nil {
			return false, err
		}

		return store.Get[bool](ctx, tx, isCurrent, tx.Stamp)
	}

	result, err := tx.SQL.ExecContext(ctx, runDeferred+`; SELECT WHERE txid_current_if_assigned() = `+tx.Stamp)
	if err != nil {
		return false, err
	}

	rows, err := result.RowsAffected()

	return rows == 1, err
}

// acceptsScripts reports whether several statements can share a round trip. lib/pq and pgx allow that, unless a wrapper
// makes database/sql prepare every statement.
func acceptsScripts(tx *store.Tx) (accepts bool) {
	_ = tx.Raw(func(driverConn any) error {
		_, accepts = driverConn.(driver.ExecerContext)

		return nil
	})

	// readStatus sets tx.Status only for lib/pq and pgx. Before its first call, every driver counts as unknown.
	isKnownDriver := tx.Status != nil

	return accepts && isKnownDriver
}
