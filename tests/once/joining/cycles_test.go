package joining_test

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// newCounterService returns a service with a counter and a pool of the given size, which checks its waits often.
func newCounterService(t *testing.T, db *testdb.DB, size int, opts ...inbox.Option) *service {
	t.Helper()

	db.SetTiming(t, func(d *timing.Durations) { d.Bypass = check })
	db.Exec(t, "CREATE TABLE "+db.Table("counter")+" (id integer PRIMARY KEY, n integer)")
	db.Exec(t, "INSERT INTO "+db.Table("counter")+" VALUES (1, 0)")

	s := newService(t, db, opts...)
	s.SetMaxOpenConns(size)

	return s
}

func (s *service) raise(ctx context.Context) error {
	return errorOf(s.joined.ExecContext(ctx, s.increment()))
}

func TestLimitOfDB(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "does not block the holder of a hot row", func(t *testing.T, db *testdb.DB) {
		s := newCounterService(t, db, 8)
		s.joined.SetMaxOpenConns(5)

		awaitQueue := sync.OnceFunc(func() {
			require.Eventually(t, "five statements wait", func() bool { return s.joined.Stats().InUse >= 5 })
		})

		require.OK(t, errors.Join(s.handleMany(t, 12, func(ctx context.Context) error {
			err := s.raise(ctx)
			awaitQueue()

			return cmp.Or(err, s.raise(ctx))
		})...))
		require.Equal(t, "increments", s.count(t), 24)
		require.Equal(t, "the pool's own limit", s.Stats().MaxOpenConnections, 8)
		s.log.RequireWarnings(t, "SetMaxOpenConns")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "applies to a pool without a limit", func(t *testing.T, db *testdb.DB) {
		s := newCounterService(t, db, 0)

		for _, limit := range []int{5, 7} {
			s.joined.SetMaxOpenConns(limit)
			require.OK(t, s.read(t.Context()))
			require.Equal(t, "the pool's limit", s.Stats().MaxOpenConnections, limit)
		}

		s.log.RequireWarnings(t, "SetMaxOpenConns")
	})
}
