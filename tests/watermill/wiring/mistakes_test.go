package wiring_test

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type middlewares = []message.HandlerMiddleware

type tenantKey struct{}

// audit is a middleware that writes in the transaction and adds a value to the context.
func (s *service) audit(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		msg.SetContext(context.WithValue(msg.Context(), tenantKey{}, "ann"))

		if err := s.Write(msg.Context(), "audit"); err != nil {
			return nil, err
		}

		return h(msg)
	}
}

func TestRetryInsideTheMiddleware(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "undoes failed attempts and their AfterCommit functions", func(t *testing.T, db *testdb.DB) {
		var committed atomic.Int32

		s := newServiceOn(t, db)
		s.startManually(t, func(msg *message.Message) error {
			inbox.AfterCommit(msg.Context(), func(context.Context) { committed.Add(1) })

			return s.failing(2)(msg)
		}, s.Inbox.Middleware, retry)
		s.deliver(t, "e1", "e1", "e2")
		s.RequireOnce(t, "e1", "e2")
		require.Equal(t, "AfterCommit calls", committed.Load(), 2)
		s.Log.RequireOneWarning(t, "retry-inside")
	})

	testdb.ForEachDialect(t, "undoes only its own part of a nested chain", func(t *testing.T, db *testdb.DB) {
		s := newServiceOn(t, db)
		s.startManually(t, s.failing(4), s.Inbox.Middleware, retry, s.audit, s.Inbox.Middleware, retry, middleware.Recoverer)
		s.deliver(t, "e1")
		s.RequireOnce(t, "audit", "e1")
	})

	testdb.ForEachDialect(t, "continues after an SQL error", func(t *testing.T, db *testdb.DB) {
		s := newServiceOn(t, db)
		s.startManually(t, func(msg *message.Message) error {
			err := s.failing(0)(msg)
			if s.calls.Load() == 1 {
				_, err = s.Inbox.DB().ExecContext(msg.Context(), s.InsertEffect(), nil)
			}

			return err
		}, s.Inbox.Middleware, retry)
		s.deliver(t, "e1")
		s.RequireOnce(t, "e1")
		require.Equal(t, "calls", s.calls.Load(), 2)
	})

	t.Run("undoes failed attempts in batches", func(t *testing.T) {
		t.Parallel()

		var failed sync.Map

		s := newService(t, inbox.WithBatching(16))
		s.pubsub = gochannel.NewGoChannel(gochannel.Config{}, nil)
		s.startManually(t, func(msg *message.Message) error {
			err := s.Write(msg.Context(), msg.UUID)
			if _, before := failed.LoadOrStore(msg.UUID, true); !before {
				return errBusiness
			}

			return err
		}, s.Inbox.Middleware, retry)
		s.RequireOnce(t, s.deliverTogether(t)...)
	})
}

func TestPoisonQueueInsideTheMiddleware(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "rolls back each time, and the requeued event is handled", func(t *testing.T, db *testdb.DB) {
		s := newServiceOn(t, db)
		poison, poisoned := newPoisonQueue(t)
		s.startManually(t, s.failing(2), s.Inbox.Middleware, middleware.Timeout(time.Hour), poison)
		s.deliver(t, "e1")

		for i := range 2 {
			s.RequireOnce(t)
			running.Publish(t, s.pubsub, "orders", poisoned()[i].Copy())
		}

		s.RequireOnce(t, "e1")
		s.Log.RequireOneWarning(t, "poison-queue-inside")
	})

	t.Run("does not lose the message by publishing it in the transaction that is rolled back", func(t *testing.T) {
		t.Parallel()

		s := newService(t)

		// This publishes in the transaction of the message's context, as an SQL publisher on ib.DB() does.
		joining := func(topic string, msgs ...*message.Message) error { return s.Write(msgs[0].Context(), topic) }
		poison, err := middleware.PoisonQueue(running.PublisherFunc(joining), "poison")
		require.OK(t, err)
		s.startManually(t, s.failing(1), s.Inbox.Middleware, retry, poison)
		s.deliver(t, "e1")
		s.RequireOnce(t, "e1")
	})
}

// noDuplicates is a repository for Deduplicator. Watermill's own leaks a goroutine.
type noDuplicates struct{}

func (noDuplicates) IsDuplicate(context.Context, string) (bool, error) { return false, nil }

func TestMistakesGetOneWarningThatNamesTheFix(t *testing.T) {
	t.Parallel()

	timeout := middleware.Timeout(time.Hour)
	deduplicator := func(h message.HandlerFunc) message.HandlerFunc {
		return (&middleware.Deduplicator{Repository: noDuplicates{}}).Middleware(h)
	}

	for name, c := range map[string]struct {
		outside, inside middlewares
		opts            []inbox.Option
		fix             string
	}{
		"IgnoreErrors inside":        {inside: middlewares{timeout, ignore}, fix: "ignore-errors-inside"},
		"Retry inside a Timeout":     {inside: middlewares{timeout, retry}, fix: "retry-inside"},
		"Deduplicator inside":        {inside: middlewares{deduplicator}, fix: "deduplicator"},
		"Deduplicator outside":       {outside: middlewares{deduplicator}, fix: "deduplicator"},
		"InstantAck outside":         {outside: middlewares{middleware.InstantAck}, fix: "already-acked"},
		"an age limit without times": {opts: []inbox.Option{inbox.WithRefuseOlderThan(time.Hour)}, fix: "UUIDv7"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, c.opts...)
			s.startManually(t, s.failing(0), append(append(c.outside, s.Inbox.Middleware), c.inside...)...)
			s.deliver(t, "e1", "e2")
			require.OK(t, s.router.Close())
			s.Log.RequireOneWarning(t, c.fix)
		})
	}

	if servers.Included(t, "postgres") { // SQLite has one writer
		t.Run("a write to the pool", func(t *testing.T) {
			t.Parallel()

			s := newService(t)
			s.start(t, func(msg *message.Message) error {
				_, err := s.ExecContext(msg.Context(), s.InsertEffect(), msg.UUID)

				return err
			})
			s.deliver(t, "e1", "e2")
			s.Log.RequireOneWarning(t, "ib.DB()")
		})

		t.Run("a write with WithoutTx gets none", func(t *testing.T) {
			t.Parallel()

			s := newService(t)
			s.start(t, func(msg *message.Message) error {
				_, err := s.ExecContext(inbox.WithoutTx(msg.Context()), s.InsertEffect(), msg.UUID)

				return err
			})
			s.deliver(t, "e1")
			s.Log.RequireWarnings(t)
		})
	}

	t.Run("the recommended order gets none", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		poison, _ := newPoisonQueue(t)
		s.startManually(t, s.failing(4), middleware.Recoverer, ignore, poison, retry, s.Inbox.Middleware, timeout, middleware.CorrelationID)
		s.deliver(t, "e1", "e1", "e1")
		s.RequireOnce(t, "e1")
		s.Log.RequireWarnings(t)
	})
}

//nolint:paralleltest // replaces the process's default logger
func TestDefaultLoggerIsQuietUntilSomethingIsWrong(t *testing.T) {
	s := newService(t)
	s.Inbox = s.NewUnmigrated(t) // without a logger

	var output running.Output

	defer log.SetOutput(log.Writer())
	defer slog.SetDefault(slog.Default())

	slog.SetDefault(slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelDebug})))

	s.start(t, s.failing(2))
	s.deliver(t, "e1", "e1", "e2", "e2")
	s.AwaitOnce(t, "e1", "e2")
	require.Eventually(t, "the first duplicate's line", func() bool { return strings.Contains(output.End(), "skipped-duplicates") })
	require.Equal(t, "lines", strings.Count(output.End(), "\n"), 1)

	s.deliver(t, "null")
	require.Eventually(t, "a log line", func() bool { return strings.Contains(output.End(), "dead letter") })
}
