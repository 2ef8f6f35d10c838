package neighbours_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// startSQLiteBacklog lets each of the handlers work through events of this duration, until the test ends. It returns their count.
func startSQLiteBacklog(t *testing.T, s *fixture.Service, handlers int, callTime time.Duration) *atomic.Int64 {
	t.Helper()

	var (
		handled atomic.Int64
		loops   sync.WaitGroup
	)

	for range handlers {
		loops.Go(func() {
			for t.Context().Err() == nil {
				_ = s.Handle(fmt.Sprint("order-", handled.Add(1)), func(context.Context) error { <-time.After(callTime); return nil })
			}
		})
	}

	t.Cleanup(loops.Wait)
	require.Eventually(t, "the backlog", func() bool { return handled.Load() > int64(handlers) })

	return &handled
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
			startSQLiteBacklog(t, s, 1, 200*time.Millisecond)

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

	handled := startSQLiteBacklog(t, s, 1, 0)
	require.Eventually(t, "1,000 events", func() bool { return handled.Load() > 1000 })
}

func TestFewRequestsFailBesideFourBacklogsOnSQLite(t *testing.T) {
	t.Parallel()

	const requests = 20

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "with the README's busy_timeout", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db.WithBusyTimeout(t, 5*time.Second), fixture.Consumer("billing"))
		startSQLiteBacklog(t, s, 4, 200*time.Millisecond)

		var failed atomic.Int32

		require.OK(t, running.Concurrently(requests, func(i int) error {
			<-time.After(time.Duration(i) * 100 * time.Millisecond) // ten requests a second

			if _, err := s.Inbox.DB().ExecContext(t.Context(), db.InsertEffect(), "request"); err != nil {
				failed.Add(1)
			}

			return nil
		}))

		if failed.Load() > requests/10 {
			t.Errorf("%d of %d requests have failed", failed.Load(), requests)
		}
	})
}
