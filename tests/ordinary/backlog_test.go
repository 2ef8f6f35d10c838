package ordinary_test

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	// txTimeout is enough for one handler on a busy machine.
	txTimeout = 4 * time.Second
	// A backlog has backlogRounds events for each handler that can run at a time, and so outlasts txTimeout.
	backlogRounds = 25
	backlogCall   = 200 * time.Millisecond
)

// backlog is a service that gets all of its events at once.
type backlog struct {
	engine      testdb.Engine
	connections int
	events      int
}

func TestABacklogDoesNotUseUpTheTxTimeout(t *testing.T) {
	t.Parallel()

	for _, b := range []backlog{
		{engine: testdb.PGX, connections: 4, events: 3 * backlogRounds},
		{engine: testdb.MySQL, connections: 2, events: 2 * backlogRounds},
		{engine: testdb.PQ, connections: 1, events: backlogRounds},
		{engine: testdb.SQLite, connections: 1, events: backlogRounds},
	} {
		c := comparison{
			name:    fmt.Sprintf("a pool of %d on %s", b.connections, b.engine.Name),
			engines: []testdb.Engine{b.engine},
			options: []inbox.Option{inbox.WithTxTimeout(txTimeout)},
			run:     b.run,
			rows:    movements,
			want:    outcome{Rows: []string{strconv.Itoa(b.events)}, Calls: b.events},
		}
		compare(t, c)
		testdb.ForEach(t, c.engines, c.name+" with AddHandler", b.runWithAddHandler)
	}
}

func (b backlog) run(t *testing.T, s *service) {
	t.Helper()

	s.pool.SetMaxOpenConns(b.connections)
	s.retry.ShouldRetry = never

	handlers := 1
	if s.mode == batching { // a handler's batches have their own queue, and meet only other handlers at the pool
		handlers = b.events
	}

	in := s.newInstance(t)
	topics := make([]instance, handlers)

	for i, name := range running.Numbered("billing%d", handlers) {
		topics[i].orders = running.NewBroker()
		in.router.AddConsumerHandler(name, name, topics[i].orders, s.callAndBook(in.repo))
	}

	running.Run(t, in.router)
	require.OK(t, require.Await(t, "the acks", offerAll(t.Context(), b.events, topics...)))
}

// offerAll spreads events over the instances, and offers all of them at once. The result is nil if all are acked.
func offerAll(ctx context.Context, count int, instances ...instance) <-chan error {
	return running.Go(func() error {
		return running.Concurrently(count, func(event int) error {
			acked := instances[event%len(instances)].offer(ctx, event)
			if !acked {
				return fmt.Errorf("event %d was nacked", event)
			}

			return nil
		})
	})
}

func never(middleware.RetryParams) bool { return false }

func (b backlog) runWithAddHandler(t *testing.T, db *testdb.DB) {
	t.Helper()

	s := newService(t, db, adopted, inbox.WithTxTimeout(txTimeout))
	s.pool.SetMaxOpenConns(b.connections)

	ib := db.New(t, s.options...)
	t.Cleanup(func() { require.OK(t, ib.DB().Close()) })

	handle := s.callAndBook(&repository{DB: ib.DB(), tables: db})
	in := &instance{orders: fixture.Serve(t, ib, handle, inbox.WithConcurrency(b.events), inbox.WithMaxAttempts(1))}
	in.deliver(t, b.events, b.events)

	require.Eventually(t, "each event has a result", func() bool {
		return db.Int(t, s.pool.sql(movements))+len(testdb.Dead(t, ib)) == b.events
	})
	require.Equal(t, "dead letters", len(testdb.Dead(t, ib)), 0)
	require.Equal(t, "calls", s.outcome(t, "").Calls, b.events)
	s.log.RequireWarnings(t)
}

func (s *service) callAndBook(r *repository) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		s.call(backlogCall)

		return r.exec(msg.Context(), r, bookFive)
	}
}

func TestABacklogIsHeldWhileTheServerIsSilent(t *testing.T) {
	t.Parallel()

	for _, m := range []mode{adopted, batching} {
		testdb.ForEach(t, testdb.Servers, string(m), func(t *testing.T, direct *testdb.DB) {
			const handlers = 2

			db, line := direct.ThroughWire(t)
			db.SetDuration(t, "ProbeTimeout", txTimeout)

			s := newService(t, db, m, inbox.WithTxTimeout(txTimeout))
			s.pool.SetMaxOpenConns(handlers + 1)
			s.retry.ShouldRetry = never

			var calls atomic.Int32

			in := s.start(t, func(ctx context.Context, in *instance, _ int) error {
				call := calls.Add(1)
				if call == handlers {
					line.Hush()
				}

				if call <= handlers {
					<-ctx.Done()
				}

				return in.repo.exec(ctx, in.repo, bookFive)
			})
			t.Cleanup(line.Speak)

			delivered := offerAll(t.Context(), events, *in)

			require.Eventually(t, "the inbox notices", func() bool { return s.log.Count("database-outage") > 0 })
			line.Speak()
			require.OK(t, require.Await(t, "the acks", delivered))

			failed := len(s.poison.UUIDs())
			require.Equal(t, "only the running handlers have failed", failed <= handlers, true)
			require.Equal(t, "movements", direct.Int(t, s.pool.sql(movements)), events-failed)
		})
	}
}
