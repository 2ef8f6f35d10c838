package mysql_test

import (
	"cmp"
	"context"
	"database/sql"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAFailureToRecordAnEventAfterItsImplicitCommitIsLogged(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.MySQL)
	serializable := inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable}) // or TRUNCATE repeats the handler
	s := fixture.New(t, db, fixture.Consumer("billing"), serializable)

	calls := 0
	truncateAndSkip := func(ctx context.Context) error {
		calls++
		_, err := s.Inbox.DB().ExecContext(ctx, "TRUNCATE "+db.Table("effects"))

		return cmp.Or(err, inbox.ErrSkip)
	}

	db.Exec(t, "CREATE TRIGGER "+db.Table("refuse")+" BEFORE UPDATE ON "+db.Table("inbox")+
		" FOR EACH ROW IF NEW.processed_at IS NOT NULL THEN SIGNAL SQLSTATE '45000'; END IF")
	require.OK(t, s.Handle("e1", truncateAndSkip))
	s.Log.RequireOneWarning(t, "unrecorded-commit")

	db.Exec(t, "DROP TRIGGER "+db.Table("refuse"))
	require.OK(t, s.Handle("e1", truncateAndSkip))
	require.OK(t, s.Handle("e1", truncateAndSkip))
	require.Equal(t, "calls", calls, 2)
	s.Log.RequireOneWarning(t, "unrecorded-commit")
}
