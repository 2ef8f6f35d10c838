package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// unlessBatching leaves a test out of `.ci/run scenarios:batching`. Its handlers wait for each other, which WithBatching forbids.
func unlessBatching(engines []testdb.Engine) []testdb.Engine {
	if running.Batching() != nil {
		return nil
	}

	return engines
}

func TestLimitOfDB(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, unlessBatching(testdb.Servers), "does not block the holder of a hot row", func(t *testing.T, db *testdb.DB) {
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
		s.Log.RequireWarnings(t, "limit-on-db")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "applies to a pool without a limit", func(t *testing.T, db *testdb.DB) {
		s := newCounterService(t, db, 0)

		for _, limit := range []int{5, 7} {
			s.joined.SetMaxOpenConns(limit)
			require.OK(t, s.read(t.Context()))
			require.Equal(t, "the pool's limit", s.Stats().MaxOpenConnections, limit)
		}

		s.Log.RequireWarnings(t, "limit-on-db")
	})
}

func TestFullPool(t *testing.T) {
	t.Parallel()

	engines := []testdb.Engine{testdb.PGX}

	testdb.ForEach(t, engines, "repeats no handler for background work", func(t *testing.T, db *testdb.DB) {
		var background sync.WaitGroup
		t.Cleanup(background.Wait)

		s, calls := newWatchedService(t, db, 1, time.Nanosecond), 0

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			calls++
			waits := s.Stats().WaitCount

			background.Go(func() { _ = s.Inbox.Run(t.Context()) })
			require.Eventually(t, "the upkeep waits", func() bool { return s.Stats().WaitCount > waits })
			time.Sleep(5 * idleLimit / 4) // longer than the inbox needs to suspect a deadlock

			return s.raise(ctx)
		}))
		require.Equal(t, "calls", calls, 1)
	})

	testdb.ForEach(t, engines, "repeats no handler for its own wait", func(t *testing.T, db *testdb.DB) {
		s, handled := newWatchedService(t, db, 1, time.Minute), make(chan error, 1)
		require.OK(t, s.handle(t, s.raise))
		require.Eventually(t, "the pool is idle", func() bool { return s.Stats().InUse == 0 })

		release, waits := s.holdConnections(t, 1), s.Stats().WaitCount

		go func() {
			handled <- s.handle(t, func(context.Context) error { return callSlowService() })
		}()

		require.Eventually(t, "the handler waits", func() bool { return s.Stats().WaitCount > waits })
		release()
		require.OK(t, require.Await(t, "the handler", handled))
	})

	testdb.ForEach(t, engines, "does not block a handler that asks the inbox for ever", func(t *testing.T, db *testdb.DB) {
		s := newWatchedService(t, db, 1, time.Minute)

		require.ErrorNames(t, s.handleMany(t, 1, func(context.Context) error { return errorOf(s.Inbox.Stats(t.Context())) })[0],
			"its connection (the pool has 1)")
	})

	testdb.ForEach(t, unlessBatching(engines), "is named if handlers wait for a further handler", func(t *testing.T, db *testdb.DB) {
		s := newWatchedService(t, db, 3, time.Minute)

		require.OK(t, errors.Join(s.handleMany(t, 3, func(context.Context) error {
			require.Eventually(t, "the warning", func() bool { return len(s.Log.Warnings("slow handler")) > 0 })

			return nil
		})...))

		line := s.Log.Warnings("slow handler")[0]
		require.Equal[any](t, "the pool's size", line.Fields["pool_size"], 3)
		require.Equal(t, "the line names the remedy", fixture.Matches(line, "SetMaxOpenConns"), true)
	})
}

// holdConnections takes connections of the pool until release is called or the test ends.
func (s *service) holdConnections(t *testing.T, n int) (release func()) {
	t.Helper()

	var conns []*sql.Conn

	release = func() {
		for _, conn := range conns {
			_ = conn.Close()
		}
	}
	t.Cleanup(release)

	for range n {
		conn, err := s.Conn(t.Context())
		require.OK(t, err)

		conns = append(conns, conn)
	}

	return release
}

func TestSharedPool(t *testing.T) {
	t.Parallel()

	dropped := context.Background()

	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.Servers...), "serves three subscribers of watermill-sql", func(t *testing.T, db *testdb.DB) {
		s := newCounterService(t, db, 5)

		var ( // PostgreSQL's default schema would also wait for the transactions of other tests
			schema  wsql.SchemaAdapter  = wsql.PostgreSQLQueueSchema{GenerateMessagesTableName: db.Table}
			offsets wsql.OffsetsAdapter = wsql.PostgreSQLQueueOffsetsAdapter{GenerateMessagesTableName: db.Table}
		)

		if db.Engine == testdb.MySQL {
			schema = wsql.DefaultMySQLSchema{GenerateMessagesTableName: db.Table}
			offsets = wsql.DefaultMySQLOffsetsAdapter{GenerateMessagesOffsetsTableName: func(topic string) string {
				return db.Table(topic + "_offsets")
			}}
		}

		pool := wsql.BeginnerFromStdSQL(db.DB)
		publisher, err := wsql.NewPublisher(pool, wsql.PublisherConfig{SchemaAdapter: schema}, nil)
		require.OK(t, err)

		subscriber, err := wsql.NewSubscriber(pool, wsql.SubscriberConfig{
			SchemaAdapter: schema, OffsetsAdapter: offsets, PollInterval: check, AckDeadline: new(time.Duration),
		}, nil)
		require.OK(t, err)
		t.Cleanup(func() { _ = subscriber.Close() })

		var subscriptions [3]<-chan *message.Message

		for i := range subscriptions {
			topic := "topic" + strconv.Itoa(i)
			require.OK(t, subscriber.SubscribeInitialize(topic))
			require.OK(t, publisher.Publish(topic, newMessage(t.Context())))
		}

		for i := range subscriptions {
			subscriptions[i], err = subscriber.Subscribe(t.Context(), "topic"+strconv.Itoa(i))
			require.OK(t, err)
		}

		delivered := make(chan *message.Message, len(subscriptions)) // each message's subscription holds a connection
		for _, subscription := range subscriptions {
			delivered <- require.Await(t, "a message", subscription)
		}

		handled := running.Go(func() error {
			return running.Concurrently(len(subscriptions), func(int) error {
				msg := <-delivered
				defer msg.Ack()

				return fixture.Handle(s.Inbox, msg, func(ctx context.Context) error {
					return cmp.Or(s.read(ctx), s.read(dropped), s.raise(ctx))
				})
			})
		})

		require.OK(t, require.Await(t, "the handlers", handled))
		require.Equal(t, "increments", s.count(t), 3)
	})

	testdb.ForEach(t, testdb.Servers, "repeats handlers if another user takes the last connection", func(t *testing.T, db *testdb.DB) {
		s, calls, full := newCounterService(t, db, 5), new(atomic.Int32), make(chan struct{})

		require.OK(t, errors.Join(s.handleMany(t, 2, func(ctx context.Context) error {
			if calls.Add(1) == 2 {
				s.holdConnections(t, 3)
				close(full)
			}

			<-full

			return cmp.Or(s.read(dropped), s.raise(ctx))
		})...))
		require.Equal(t, "increments", s.count(t), 2)
		require.Equal(t, "a handler was repeated", calls.Load() > 2, true)
		require.Equal(t, "notices", s.Log.Count("repeated-handler"), 1)
		require.Equal(t, "lines with the cause", s.Log.Count("no second connection"), 1)
		s.Log.RequireWarnings(t)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "lets handlers queue for the last connection", func(t *testing.T, db *testdb.DB) {
		s, calls := newCounterService(t, db, 3), new(atomic.Int32)
		s.SetMaxIdleConns(3)
		s.holdConnections(t, 3)() // a slow connect would look like a stuck pool

		require.OK(t, errors.Join(s.handleMany(t, 2, func(ctx context.Context) error {
			calls.Add(1)

			return errorOf(s.joined.ExecContext(inbox.WithoutTx(ctx), "SELECT pg_sleep(0.6)"))
		})...))
		require.Equal(t, "calls", calls.Load(), 2)
	})

	testdb.ForEach(t, testdb.All, "fails the attempt if other users leave only one connection", func(t *testing.T, db *testdb.DB) {
		s := newWatchedService(t, db, 5, time.Minute)
		s.holdConnections(t, 4)

		require.OK(t, errors.Join(s.handleMany(t, 3, s.raise)...))
		require.ErrorNames(t, s.handleMany(t, 1, func(context.Context) error { return s.read(dropped) })[0],
			"its connection (the pool has 5)", "outside its transaction")
	})

	testdb.ForEach(t, testdb.Servers, "gives the last connection to a handler that another handler waits for", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Reserve = check })

		s, calls, met := newCounterService(t, db, 5), new(atomic.Int32), make(chan struct{})
		s.holdConnections(t, 3)

		require.OK(t, errors.Join(s.handleMany(t, 2, func(context.Context) error {
			if calls.Add(1) == 2 {
				close(met)
			}

			<-met

			return nil
		})...))
	})
}
