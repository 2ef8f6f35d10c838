package joining_test

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// No server sees a deadlock when Once's second connection waits for the handler's transaction.
func TestOnceBehindALockOfItsHandler(t *testing.T) {
	t.Parallel()

	newImpatient := func(t *testing.T, db *testdb.DB) *fixture.Service {
		t.Helper()
		db.SetTiming(t, func(d *timing.Durations) { d.Step = 2 * time.Second })

		return fixture.New(t, db, fixture.Consumer("billing"))
	}

	lockSteps := func(ctx context.Context, s *fixture.Service) error {
		statement := "LOCK TABLE " + s.Table("inbox_steps")
		if s.Engine == testdb.MySQL {
			statement = "DELETE FROM " + s.Table("inbox_steps") // locks the empty table's only gap
		}

		_, err := s.Inbox.DB().ExecContext(ctx, statement)

		return err
	}

	// chargeAndLock returns a handler that takes the lock during its call, and then ends with the given result.
	chargeAndLock := func(t *testing.T, s *fixture.Service, calls *int, result error) func(context.Context) error {
		t.Helper()

		return func(ctx context.Context) error {
			receipt, err := inbox.Once(ctx, "charge", func(context.Context) ([]byte, error) {
				*calls++

				return []byte("receipt"), lockSteps(ctx, s)
			})
			defer clear(receipt) // the handler owns the slice

			return cmp.Or(err, s.Write(ctx, string(receipt)), result)
		}
	}

	// deliver repeats a delivery if a busy machine has made Once's read exceed the short limit.
	deliver := func(t *testing.T, s *fixture.Service, handler func(context.Context) error) (err error) {
		t.Helper()
		require.Eventually(t, "Once reads its results", func() bool {
			err = s.Handle("e1", handler)

			return err == nil || !strings.Contains(err.Error(), "second connection")
		})

		return err
	}

	failAndRepeat := func(t *testing.T, s *fixture.Service) {
		t.Helper()

		calls := 0

		require.ErrorIs(t, deliver(t, s, chargeAndLock(t, s, &calls, errFailed)), errFailed)
		require.OK(t, deliver(t, s, chargeAndLock(t, s, &calls, nil)))
		require.Equal(t, "calls", calls, 1)
		s.RequireOnce(t, "receipt")
		s.Log.RequireOneWarning(t, "slow-step")
	}

	testdb.ForEach(t, testdb.Servers, "saves its result after the rollback", func(t *testing.T, db *testdb.DB) {
		failAndRepeat(t, newImpatient(t, db))
	})

	testdb.ForEach(t, testdb.Servers, "also does so after the server's lock timeout", func(t *testing.T, db *testdb.DB) {
		setting := "&options=-c%20lock_timeout%3D1s"
		if db.Engine == testdb.MySQL {
			setting = "&innodb_lock_wait_timeout=1"
		}

		failAndRepeat(t, fixture.New(t, testdb.Reopen(t, db.Engine, db.DSN+setting, db.Schema), fixture.Consumer("billing")))
	})

	testdb.ForEach(t, testdb.Servers, "lets the handler commit", func(t *testing.T, db *testdb.DB) {
		s, calls := newImpatient(t, db), 0

		require.OK(t, deliver(t, s, chargeAndLock(t, s, &calls, nil)))
		db.RequireOnce(t, "receipt")
		s.Log.RequireOneWarning(t, "slow-step")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "makes no call if it cannot read", func(t *testing.T, db *testdb.DB) {
		s, calls := newImpatient(t, db), 0

		require.ErrorNames(t, s.Handle("e1", func(ctx context.Context) error {
			require.OK(t, lockSteps(ctx, s))

			return chargeAndLock(t, s, &calls, nil)(ctx)
		}), "charge", "second connection")
		require.Equal(t, "calls", calls, 0)
	})
}
