package mysql

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// The server can end a transaction without database/sql noticing: it rolls back after a deadlock, and commits before DDL. With
// autocommit, each later statement of the handler would commit at once, although the claim may be gone. So autocommit is off from
// the claim to the end of the transaction. Later statements then begin a second transaction, which IsOpen detects.

const (
	// A savepoint disappears with its transaction, whether that commits or rolls back.
	setMark     = `SAVEPOINT inbox_claimed`
	releaseMark = `RELEASE SAVEPOINT inbox_claimed`
	noSavepoint = 1305

	stampOf = `SELECT COALESCE(l.batch, 0) FROM {ledger} AS l WHERE l.key = ?`
)

var errRolledBack = fmt.Errorf("the handler rolled back, or ignored an error that causes a rollback, such as a deadlock: %w", sql.ErrTxDone)

// guard prepares a transaction that has claimed events for their handlers.
func guard(ctx context.Context, tx *store.Tx) error {
	err := disableAutocommit(ctx, tx)
	if err == nil && tx.Batch {
		_, err = tx.Exec(ctx, setMark)
	}

	return err
}

// disableAutocommit turns autocommit off until the connection returns to the pool.
func disableAutocommit(ctx context.Context, tx *store.Tx) (err error) {
	flags, known := statusFlags(tx)

	enabled := flags&flagAutocommit != 0
	if !known {
		enabled, err = store.Get[bool](ctx, tx, `SELECT @@autocommit`)
	}

	if err != nil || !enabled {
		return err
	}

	restore := `SET autocommit = 1`
	tx.Restore.Store(&restore)

	_, err = tx.Exec(ctx, `SET autocommit = 0`)

	return err
}

// IsOpen checks that the claim still stands. If the handler of a lone event has committed it and kept writing, these writes
// belong to the event, so the transaction counts as open.
func (Engine) IsOpen(ctx context.Context, tx *store.Tx, claimed identity.Key, _ bool) (bool, error) {
	if flags, known := statusFlags(tx); known && flags&flagInTransaction == 0 {
		return false, nil
	}

	if tx.Batch {
		return isBatchOpen(ctx, tx, claimed)
	}

	err := checkStamp(ctx, tx, claimed)

	return err == nil, err
}

// isBatchOpen also detects a commit. The batch must stop then: a later failure would roll back the writes of further handlers,
// but not their claims.
func isBatchOpen(ctx context.Context, tx *store.Tx, claimed identity.Key) (bool, error) {
	_, err := tx.Exec(ctx, releaseMark)
	if err == nil {
		_, err = tx.Exec(ctx, setMark)
	}

	if number(err) != noSavepoint {
		return err == nil, err
	}

	if err = checkStamp(ctx, tx, claimed); err == nil { // the claim is committed, so the rest of the handler's writes must follow
		_, err = tx.Exec(ctx, `COMMIT`)
	}

	return false, err
}

// checkStamp returns errRolledBack unless this transaction wrote the event's row. After a rollback, a duplicate may have written it.
func checkStamp(ctx context.Context, tx *store.Tx, claimed identity.Key) error {
	found, err := store.Get[string](ctx, tx, stampOf, claimed[:])
	if err == nil && found != tx.Stamp {
		return errRolledBack
	}

	return err
}
