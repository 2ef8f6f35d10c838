package mysql

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/store"
)

// With innodb_snapshot_isolation, which is the default since 11.6.2, MariaDB rolls a transaction back when it locks a row
// that is newer than its snapshot. At REPEATABLE READ the first plain read takes the snapshot, and at SERIALIZABLE the
// claim does. READ COMMITTED has no such check. Package session decides what that means for a handler's level.

// changedRow is the error number of a failed check (ER_CHECKREAD).
const changedRow = 1020

// ChecksSnapshot reports whether the pool's sessions have innodb_snapshot_isolation on.
func (Engine) ChecksSnapshot(tx *store.Tx) bool { return serverOf(tx).checksSnapshot }

// IsChangedRow reports whether a statement has failed on a row that is newer than the snapshot.
func (Engine) IsChangedRow(err error) bool { return errorNumber(err) == changedRow }

// readSnapshotCheck reads the setting on MariaDB, whose older versions lack the variable.
func readSnapshotCheck(ctx context.Context, conn store.Connection) (on bool, err error) {
	err = conn.Conn.QueryRowContext(ctx, `SELECT count(*) FROM information_schema.session_variables
		WHERE variable_name = 'innodb_snapshot_isolation' AND variable_value = 'ON'`).Scan(&on)

	return on, err
}

// suspendSnapshotCheck turns the check off for a transaction at SERIALIZABLE. There each read locks its rows, so no
// update can be lost, and the check would refuse every row that has changed since the claim.
func suspendSnapshotCheck(ctx context.Context, tx *store.Tx, opts *sql.TxOptions) error {
	serializable := opts != nil && opts.Isolation == sql.LevelSerializable
	if !serializable || !serverOf(tx).checksSnapshot {
		return nil
	}

	tx.RestoreWith(`SET innodb_snapshot_isolation = @inbox_snapshot_isolation`)

	_, err := tx.Conn.ExecContext(ctx,
		`SET @inbox_snapshot_isolation = @@innodb_snapshot_isolation, innodb_snapshot_isolation = 0`)

	return err
}
