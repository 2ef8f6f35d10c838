package patterns_test

import (
	"context"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A batch's lock timeout can end a statement just after the server has granted its lock, and a rollback does not release it.
func TestSessionLockOfAFailedStatement(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, postgres, "does not stay on a connection of the pool", func(t *testing.T, db *testdb.DB) {
		r := newRepository(t, db)
		ib, _ := newInbox(t, db)

		err := deliver(t, ib, "billing", func(ctx context.Context) error {
			return r.exec(ctx, ib.DB(), "SELECT pg_advisory_lock(hashtext('{schema}')), 1 / floor(random())::integer")
		})
		require.ErrorNames(t, err, "division by zero")

		other := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
		require.Eventually(t, "the lock is free", func() bool {
			return other.Int(t, r.sql("SELECT pg_try_advisory_xact_lock(hashtext('{schema}'))::integer")) == 1
		})
	})
}
