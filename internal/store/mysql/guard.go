package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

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

	stampOf = `SELECT COALESCE(l.batch, 0) FROM {ledger} AS l WHERE l.key = ?[[ AND l.shard_key = ?]]`
)

var errRolledBack = fmt.Errorf("the handler rolled back, or ignored an error that causes a rollback, such as a deadlock: %w", sql.ErrTxDone)

// guard prepares a transaction that has claimed events for their handlers.
func guard(ctx context.Context, tx *store.Tx) error {
	err := confineWrites(ctx, tx)
	if err == nil && tx.Batch {
		_, err = tx.Exec(ctx, setMark)
	}

	return err
}

// confineWrites turns autocommit off, and on Vitess forbids writes to a second shard, until the connection returns to the pool.
func confineWrites(ctx context.Context, tx *store.Tx) (err error) {
	flags, known := statusFlags(tx)

	enabled := flags&flagAutocommit != 0
	if !known {
		enabled, err = store.Get[bool](ctx, tx, `SELECT @@autocommit`)
	}

	var set, restore []string

	if enabled {
		set, restore = append(set, `autocommit = 0`), append(restore, `autocommit = 1`)
	}

	if k := serverOf(tx).keyspace; k != nil { // even an unsharded keyspace has other keyspaces beside it
		set, restore = append(set, `transaction_mode = 'single'`), append(restore, `transaction_mode = '`+k.transactionMode+`'`)
	}

	if err != nil || len(set) == 0 {
		return err
	}

	tx.RestoreWith(`SET ` + strings.Join(restore, ", "))

	_, err = tx.Exec(ctx, `SET `+strings.Join(set, ", "))

	return err
}

// IsOpen checks that the claim still stands. If the handler of a lone event has committed it and kept writing, these writes
// belong to the event, so the transaction counts as open.
func (Engine) IsOpen(ctx context.Context, tx *store.Tx, claimed identity.Key, thorough bool) (bool, error) {
	if flags, known := statusFlags(tx); known && flags&flagInTransaction == 0 {
		return false, nil
	}

	if tx.Batch {
		// vtgate accepts the release of any savepoint while a new transaction has not reached a shard.
		if open, err := isBatchOpen(ctx, tx, claimed); !open || !thorough || !isVitess(tx) {
			return open, err
		}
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
	found, err := store.Get[string](ctx, tx, stampOf, routed(tx, claimed[:])...)

	switch {
	case err != nil || found == tx.Stamp:
		return err
	case isVitess(tx):
		return fmt.Errorf("%w; Vitess also rolls back after a write to a second shard or keyspace", errRolledBack)
	default:
		return errRolledBack
	}
}
