package mysql

import (
	"context"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
	"github.com/watermill-inbox/inbox/internal/store"
)

var _ store.LockKeeper = Engine{}

// KeepLocks takes each lock that a statement names once more, and has it released after the transaction. Vitess holds
// such locks on a separate connection, where the test for their holder would fail.
func (Engine) KeepLocks(ctx context.Context, tx *store.Tx, release store.LockRelease) (bool, error) {
	names := sqltext.ReleasedLocks(release.Statement)
	if len(names) == 0 || names[len(names)-1].To > len(release.Args) || isVitess(tx) {
		return false, nil
	}

	for _, name := range names {
		if err := keepLock(ctx, tx, name.Expression, release.Args[name.From:name.To]); err != nil {
			return false, err
		}
	}

	return true, nil
}

// keepLock keeps the lock with a name, unless the session does not hold it. Its statements vary, so they bypass the
// inbox's templates and prepared statements.
func keepLock(ctx context.Context, tx *store.Tx, expression string, args []any) error {
	tx.NoteStatement()
	name := "@inbox_lock_" + strconv.FormatInt(tx.Statements(), 10)

	if _, err := tx.SQL.ExecContext(ctx, "SET "+name+" = ("+expression+")", args...); err != nil {
		return err
	}

	tx.RestoreWith("DO RELEASE_LOCK(" + name + ")")
	tx.NoteStatement()

	_, err := tx.SQL.ExecContext(ctx, "DO IF(IS_USED_LOCK("+name+") = CONNECTION_ID(), GET_LOCK("+name+", 0), 0)")

	return err
}
