package ordinary_test

import (
	"context"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A batch's lock timeout can end a statement just after the server has granted its lock, and a rollback does not release it.
func TestSessionLockOfAFailedStatement(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "does not stay on a connection of the pool", func(t *testing.T, db *testdb.DB) {
		r, ib, _ := newJoinedRepository(t, db)

		lockAndFail, failure := "SELECT pg_advisory_lock(hashtext('{schema}')), 1 / floor(random())::integer", "division by zero"
		isFree := "SELECT pg_try_advisory_xact_lock(hashtext('{schema}'))::integer"

		if r.isMySQL() {
			lockAndFail, failure = "INSERT INTO {accounts} (id, balance) VALUES (1, GET_LOCK('{schema}', 0))", "Duplicate entry"
			isFree = "SELECT IS_FREE_LOCK('{schema}')"
		}

		err := deliver(t, ib, "billing", func(ctx context.Context) error { return r.exec(ctx, r, lockAndFail) })
		require.ErrorNames(t, err, failure)

		other := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
		require.Eventually(t, "the lock is free", func() bool { return other.Int(t, r.sql(isFree)) == 1 })
	})
}
