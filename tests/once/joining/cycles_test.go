package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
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

// newWatchedService returns a service whose inbox soon suspects a deadlock. resume is [timing.Durations].Resume.
func newWatchedService(t *testing.T, db *testdb.DB, size int, resume time.Duration, opts ...inbox.Option) *service {
	t.Helper()

	if db.Engine.Dialect == inbox.Postgres { // the server must not end the transaction first
		db = testdb.Reopen(t, db.Engine, db.DSN+"&idle_in_transaction_session_timeout=600000", db.Schema)
	}

	db.SetTiming(t, func(d *timing.Durations) { d.Idle, d.Resume = idleLimit, resume })

	return newCounterService(t, db, size, opts...)
}

const blockingWarning = "blocking-handler"

// guardedCounter is a repository with a mutex.
type guardedCounter struct {
	sync.Mutex

	s *service
}

func (c *guardedCounter) add(ctx context.Context) error {
	c.Lock()
	defer c.Unlock()

	return c.s.raise(ctx)
}

// addAroundRequest returns a handler that adds twice. In its first call, a web request takes the mutex in between.
func (c *guardedCounter) addAroundRequest() (handler func(ctx context.Context) error, requested <-chan error) {
	result := make(chan error, 1)
	request := sync.OnceFunc(func() {
		c.Lock()

		go func() {
			defer c.Unlock()

			result <- c.s.raise(context.Background())
		}()
	})

	return func(ctx context.Context) error {
		err := c.add(ctx)
		request()

		return cmp.Or(err, c.add(ctx))
	}, result
}

func TestMutexCycle(t *testing.T) {
	t.Parallel()

	// The attempt must fail, and both the request and the redelivery must succeed.
	requireBroken := func(t *testing.T, s *service, cause string) {
		t.Helper()

		handler, requested := (&guardedCounter{s: s}).addAroundRequest()

		require.ErrorNames(t, s.handleMany(t, 1, handler)[0], cause, "mutex")
		require.OK(t, require.Await(t, "the request", requested))
		require.OK(t, s.handleMany(t, 1, handler)[0])
		require.Equal(t, "increments", s.count(t), 3)
		s.requireWarnings(t, blockingWarning, 1)
	}

	testdb.ForEach(t, testdb.Servers, "over a lock fails the attempt", func(t *testing.T, db *testdb.DB) {
		requireBroken(t, newWatchedService(t, db, 2, time.Minute), "one of its locks")
	})

	testdb.ForEach(t, testdb.All, "over the connection fails the attempt", func(t *testing.T, db *testdb.DB) {
		requireBroken(t, newWatchedService(t, db, 1, time.Minute), "its connection (the pool has 1)")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "is found by a role that cannot see locks", func(t *testing.T, db *testdb.DB) {
		requireBroken(t, newWatchedService(t, asLimitedUser(t, db), 5, time.Minute), "one of its locks")
	})

	testdb.ForEach(t, testdb.Servers, "is named before WithTxTimeout ends it", func(t *testing.T, db *testdb.DB) {
		const limit = 9 * time.Second

		s, began := newWatchedService(t, db, 5, time.Minute, inbox.WithTxTimeout(limit)), time.Now()
		handler, requested := (&guardedCounter{s: s}).addAroundRequest()

		require.ErrorNames(t, s.handleMany(t, 1, handler)[0], "WithTxTimeout")
		require.OK(t, require.Await(t, "the request", requested))
		require.Equal(t, "the option has ended the transaction", time.Since(began) >= limit, true)
		require.Equal(t, "the cause is logged", len(s.Log.Warnings(blockingWarning, "mutex")) > 0, true)
		require.ErrorNames(t, s.Log.Errors()[0].Err, "is still open", "one of its locks")
	})

	testdb.ForEach(t, testdb.Servers, "after TxFromContext repeats the handler", func(t *testing.T, db *testdb.DB) {
		s := newWatchedService(t, db, 5, time.Minute)
		handler, requested := (&guardedCounter{s: s}).addAroundRequest()

		require.OK(t, s.handleMany(t, 1, func(ctx context.Context) error {
			_, _ = inbox.TxFromContext(ctx)

			return handler(ctx)
		})[0])
		require.OK(t, require.Await(t, "the request", requested))
		require.Equal(t, "increments", s.count(t), 3)
	})

	testdb.ForEach(t, testdb.Servers, "also ends a handler that retries every error", func(t *testing.T, db *testdb.DB) {
		s := newWatchedService(t, db, 5, time.Minute)
		handler, requested := (&guardedCounter{s: s}).addAroundRequest()

		require.ErrorNames(t, s.handleMany(t, 1, func(ctx context.Context) error {
			for handler(ctx) != nil {
				if ctx.Err() != nil {
					return inbox.ErrSkip
				}
			}

			return nil
		})[0], "one of its locks")
		require.OK(t, require.Await(t, "the request", requested))
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "between handlers does not keep them from finishing", func(t *testing.T, db *testdb.DB) {
		const inFlight, rounds = 6, 10

		s, finished := newWatchedService(t, db, 4, time.Minute), make(chan error, 1)
		counter := &guardedCounter{s: s}
		addTwice := func(ctx context.Context) error { return cmp.Or(counter.add(ctx), counter.add(ctx)) }

		go func() {
			finished <- running.Concurrently(inFlight, func(int) error {
				for handled := 0; handled < rounds && t.Context().Err() == nil; {
					if err := fixture.Handle(s.Inbox, newMessage(t.Context()), addTwice); err == nil {
						handled++
					} else if !strings.Contains(err.Error(), "mutex") {
						return err
					}
				}

				return nil
			})
		}()

		require.OK(t, require.Await(t, "the handlers", finished))
		require.Equal(t, "increments", s.count(t), 2*inFlight*rounds)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "ends with the request's busy timeout on SQLite", func(t *testing.T, db *testdb.DB) {
		s := newWatchedService(t, testdb.Reopen(t, db.Engine, strings.Replace(db.DSN, "(10000)", "(2000)", 1), db.Schema), 5, time.Minute)
		handler, requested := (&guardedCounter{s: s}).addAroundRequest()

		require.OK(t, s.handleMany(t, 1, handler)[0])
		require.ErrorNames(t, require.Await(t, "the request", requested), "SQLITE_BUSY")
		require.Equal(t, "increments", s.count(t), 2)
	})
}

func TestSlowHandlerWithAQueue(t *testing.T) {
	t.Parallel()

	// The slow part of the handlers takes longer than the inbox needs to suspect a deadlock.
	const slow = 5 * idleLimit / 4

	testdb.ForEach(t, testdb.Servers, "runs once if only its duplicate waits", func(t *testing.T, db *testdb.DB) {
		s, calls := newWatchedService(t, db, 5, time.Minute), new(atomic.Int32)

		require.OK(t, running.Concurrently(2, func(int) error {
			return fixture.Handle(s.Inbox, message.NewMessage("1", nil), func(ctx context.Context) error {
				calls.Add(1)

				defer time.Sleep(slow)

				return s.raise(ctx)
			})
		}))
		require.Equal(t, "calls", calls.Load(), 1)
		s.requireWarnings(t, blockingWarning, 0)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "commits although its role cannot see locks", func(t *testing.T, db *testdb.DB) {
		// A view with the catalogue's name comes first in the search path, and fails when it is read.
		db.Exec(t, "CREATE VIEW "+db.Table("pg_locks")+" AS SELECT 1 AS hidden")
		s := newWatchedService(t, testdb.Reopen(t, db.Engine, db.DSN+"&search_path="+db.Schema+",pg_catalog", db.Schema), 5, time.Minute)

		require.OK(t, s.handle(t, func(ctx context.Context) error { return cmp.Or(s.raise(ctx), callSlowService(), s.raise(ctx)) }))
		require.Equal(t, "increments", s.count(t), 2)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "is not repeated after a statement that may commit", func(t *testing.T, db *testdb.DB) {
		s, requested := newWatchedService(t, db, 5, time.Minute), make(chan error, 2)
		s.Exec(t, "CREATE PROCEDURE "+s.Table("raise")+"() "+s.increment())

		require.OK(t, s.handleMany(t, 1, func(ctx context.Context) error {
			if _, err := s.joined.ExecContext(ctx, "CALL "+s.Table("raise")+"()"); err != nil {
				return err // the inbox first raises the isolation level
			}

			go func() { requested <- s.raise(context.Background()) }()

			time.Sleep(slow)

			return nil
		})[0])
		require.OK(t, require.Await(t, "the request", requested))
		require.Equal(t, "increments", s.count(t), 2)
		s.requireWarnings(t, blockingWarning, 0)
	})

	testdb.ForEach(t, testdb.Servers, "runs once without a warning under the advised WithTxTimeout", func(t *testing.T, db *testdb.DB) {
		s, calls, requested := newWatchedService(t, db, 5, time.Minute, inbox.WithTxTimeout(require.Patience)), 0, make(chan error, 1)

		require.OK(t, s.handleMany(t, 1, func(ctx context.Context) error {
			calls++

			defer time.Sleep(slow)
			defer func() { go func() { requested <- s.raise(context.Background()) }() }()

			return s.raise(ctx)
		})[0])
		require.OK(t, require.Await(t, "the request", requested))
		require.Equal(t, "calls", calls, 1)
		s.requireWarnings(t, blockingWarning, 0)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "keeps its session to itself under WithTxTimeout", func(t *testing.T, db *testdb.DB) {
		s, requested, found := newCounterService(t, db, 5, inbox.WithTxTimeout(18*time.Second)), make(chan error, 1), 0

		require.OK(t, s.handleMany(t, 1, func(ctx context.Context) error {
			return s.transact(ctx, func(tx *sql.Tx) error {
				err := cmp.Or(errorOf(tx.Exec(s.increment())), tx.QueryRow("SELECT SQL_CALC_FOUND_ROWS * FROM ("+abc+") AS t LIMIT 1").Scan(new(string)))

				go func() { requested <- s.raise(context.Background()) }()

				require.Eventually(t, "the warning", func() bool { return s.Log.Count(blockingWarning) > 0 })

				return cmp.Or(err, tx.QueryRow("SELECT FOUND_ROWS()").Scan(&found))
			})
		})[0])
		require.OK(t, require.Await(t, "the request", requested))
		require.Equal(t, "found rows", found, 3)
	})

	testdb.ForEach(t, testdb.Servers, "is repeated once, and then keeps its lock", func(t *testing.T, db *testdb.DB) {
		s, calls, requested := newWatchedService(t, db, 5, time.Nanosecond), 0, make(chan error, 3)

		for range 2 {
			require.OK(t, s.handleMany(t, 1, func(ctx context.Context) error {
				err := s.raise(ctx)

				go func() { requested <- s.raise(context.Background()) }()

				if calls++; calls == 1 { // it is slow for at least as long as the inbox waits
					return cmp.Or(err, <-requested)
				}

				time.Sleep(slow)

				return err
			})[0])
			require.OK(t, require.Await(t, "the request", requested))
		}

		require.Equal(t, "calls", calls, 3)
		require.Equal(t, "increments of two events and three requests", s.count(t), 5)
	})
}

// asLimitedUser connects to MySQL as a user who has privileges only on the test's database.
func asLimitedUser(t *testing.T, db *testdb.DB) *testdb.DB {
	t.Helper()

	db.Exec(t, "CREATE USER "+db.Schema)
	t.Cleanup(func() { _, _ = db.DB.Exec("DROP USER " + db.Schema) })
	db.Exec(t, "GRANT ALL ON "+db.Schema+".* TO "+db.Schema)

	return testdb.Reopen(t, db.Engine, db.Schema+db.DSN[strings.Index(db.DSN, "@"):], db.Schema)
}
