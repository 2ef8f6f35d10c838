package ordinary_test

import (
	"cmp"
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// rivalry has two goroutines of one handler, each of which adds 1 to the balance.
type rivalry struct {
	transact func(ctx context.Context, r *repository, fn func(tx *sql.Tx) error) error // of the goroutine that pauses
	rival    func(ctx context.Context, r *repository) error
}

func inOwnTx(ctx context.Context, r *repository, fn func(tx *sql.Tx) error) error {
	return r.transact(ctx, nil, fn)
}

func inInTx(ctx context.Context, _ *repository, fn func(tx *sql.Tx) error) error {
	return inbox.InTx(ctx, fn)
}

// lockAndRead takes the account's lock in a way that all engines have.
func lockAndRead(ctx context.Context, r *repository, tx *sql.Tx) (int, error) {
	if r.tables.Engine != testdb.SQLite {
		return r.number(ctx, tx, balance+" FOR UPDATE")
	}

	if err := r.exec(ctx, tx, "UPDATE {accounts} SET version = version + 1"); err != nil {
		return 0, err
	}

	return r.number(ctx, tx, balance)
}

// addOne calls between after it has read the balance.
func addOne(ctx context.Context, r *repository, between func()) func(tx *sql.Tx) error {
	return func(tx *sql.Tx) error {
		amount, err := lockAndRead(ctx, r, tx)
		between()

		return cmp.Or(err, r.exec(ctx, tx, "UPDATE {accounts} SET balance = $1 WHERE id = 1", amount+1))
	}
}

// run starts the rival while the row is locked, and pauses until the rival has finished or pause has passed.
func (v rivalry) run(ctx context.Context, r *repository, pause time.Duration) error {
	var (
		finished = make(chan struct{})
		rivalErr error
	)

	err := v.transact(ctx, r, addOne(ctx, r, func() {
		go func() {
			defer close(finished)

			rivalErr = v.rival(ctx, r)
		}()

		select {
		case <-finished:
		case <-time.After(pause):
		}
	}))

	<-finished

	return cmp.Or(err, rivalErr)
}

var (
	twoTransactions = rivalry{inOwnTx, func(ctx context.Context, r *repository) error { return inOwnTx(ctx, r, addOne(ctx, r, func() {})) }}
	withStatement   = rivalry{inOwnTx, func(ctx context.Context, r *repository) error { return countUp(ctx, r, 0) }}
	twoInTx         = rivalry{inInTx, func(ctx context.Context, r *repository) error { return inInTx(ctx, r, addOne(ctx, r, func() {})) }}
)

func TestGoroutinePausesUnderARowLock(t *testing.T) {
	t.Parallel()

	const pause = 200 * time.Millisecond

	for name, v := range map[string]rivalry{"a transaction": twoTransactions, "a statement": withStatement} {
		testdb.ForEach(t, testdb.Servers, name+" waits on the pool", func(t *testing.T, db *testdb.DB) {
			r := newRepository(t, db)
			require.OK(t, v.run(t.Context(), r, pause))
			require.Equal(t, "balance", db.Int(t, r.sql(balance)), 102)
		})
	}

	for name, v := range map[string]rivalry{
		"a transaction": twoTransactions, "a statement": withStatement, "an InTx": twoInTx, "an InTx beside BeginTx": {inOwnTx, twoInTx.rival},
	} {
		testdb.ForEach(t, testdb.All, name+" waits under the inbox", func(t *testing.T, db *testdb.DB) {
			db.SetDuration(t, "Turn", time.Millisecond)

			r, ib, log := newJoinedRepository(t, db)
			require.OK(t, deliver(t, ib, "billing", func(ctx context.Context) error { return v.run(ctx, r, pause) }))
			require.Equal(t, "balance", db.Int(t, r.sql(balance)), 102)
			log.RequireWarnings(t)
		})

		testdb.ForEach(t, testdb.All, name+" that gives up waiting fails the attempt", func(t *testing.T, db *testdb.DB) {
			db.SetDuration(t, "Turn", time.Millisecond)
			db.SetDuration(t, "LongTurn", time.Millisecond)

			r, ib, _ := newJoinedRepository(t, db)
			err := deliver(t, ib, "billing", func(ctx context.Context) error { return v.run(ctx, r, require.Patience) })
			require.ErrorNames(t, err, "could lose an update", "same sql.Tx")
			require.Equal(t, "balance", db.Int(t, r.sql(balance)), 100)
		})
	}
}
