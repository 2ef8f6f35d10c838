package neighbours_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// startSQLiteBacklog handles events of this duration, one at a time, until the test ends. It returns their count.
func startSQLiteBacklog(t *testing.T, s *fixture.Service, callTime time.Duration) *atomic.Int64 {
	t.Helper()

	handled, ended := new(atomic.Int64), make(chan struct{})

	go func() {
		defer close(ended)

		for t.Context().Err() == nil {
			_ = s.Handle(fmt.Sprint("order-", handled.Add(1)), func(context.Context) error { <-time.After(callTime); return nil })
		}
	}()

	t.Cleanup(func() { <-ended })
	require.Eventually(t, "the backlog", func() bool { return handled.Load() > 1 })

	return handled
}

func TestRequestsWriteBesideABacklogOnSQLite(t *testing.T) {
	t.Parallel()

	for name, write := range map[string]func(context.Context, *sql.DB, string) error{
		"with Exec": func(ctx context.Context, db *sql.DB, insert string) error {
			_, err := db.ExecContext(ctx, insert, "request")

			return err
		},
		"with RETURNING": func(ctx context.Context, db *sql.DB, insert string) error {
			return db.QueryRowContext(ctx, insert+" RETURNING event", "request").Scan(new(string))
		},
		"in a transaction": func(ctx context.Context, db *sql.DB, insert string) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}

			if _, err := tx.ExecContext(ctx, insert, "request"); err != nil {
				return tx.Rollback()
			}

			return tx.Commit()
		},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, name, func(t *testing.T, db *testdb.DB) {
			s := fixture.New(t, db, fixture.Consumer("billing"))
			startSQLiteBacklog(t, s, 200*time.Millisecond)

			for range 4 {
				require.OK(t, running.Concurrently(2, func(int) error { return write(t.Context(), s.Inbox.DB(), db.InsertEffect()) }))
			}

			require.Equal(t, "rows", db.Count(t, "effects"), 8)
		})
	}
}

// A yield of 250 ms for each event would take minutes.
func TestQuickEventsDoNotYieldToALongReportOnSQLite(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.SQLite)
	s := fixture.New(t, db, fixture.Consumer("billing"))

	go func() { _ = s.Inbox.DB().QueryRowContext(t.Context(), db.SlowQuery()).Scan(new(any)) }()

	handled := startSQLiteBacklog(t, s, 0)
	require.Eventually(t, "1,000 events", func() bool { return handled.Load() > 1000 })
}
