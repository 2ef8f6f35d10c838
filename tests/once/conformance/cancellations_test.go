package conformance_test

// Watermill's router logs no error that matches context.Canceled, and many poison queues filter such errors. So the
// failure of a live delivery may match it only if the handler has returned a cancellation of its own.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// soon is how long a slow read runs before its interruption.
const soon = 100 * time.Millisecond

// slowRead is a way to wait for the database until ctx ends.
type slowRead struct {
	name string
	run  func(ctx context.Context) error
	// onDriver is set if the handler has the transaction itself, and so gets the driver's error, as in its own transaction.
	onDriver bool
}

func slowReads(s *fixture.Service) []slowRead {
	joined, query := s.Inbox.DB(), s.SlowQuery()

	reads := []slowRead{
		{name: "Exec", run: func(ctx context.Context) error { return errorOf(joined.ExecContext(ctx, query)) }},
		{name: "QueryRow", run: slowQuery(s)},
		{name: "rows.Next", run: func(ctx context.Context) error { return drain(joined.QueryContext(ctx, s.SlowRows())) }},
		{name: "a prepared query", run: func(ctx context.Context) error {
			stmt, err := joined.PrepareContext(ctx, query)
			if err != nil {
				return err
			}
			defer stmt.Close()

			return stmt.QueryRowContext(ctx).Scan(new(string))
		}},
		{name: "a query of BeginTx", run: func(ctx context.Context) error {
			tx, err := joined.BeginTx(context.WithoutCancel(ctx), nil)
			if err != nil {
				return err
			}

			return errors.Join(tx.QueryRowContext(ctx, query).Scan(new(string)), tx.Rollback())
		}},
		{name: "Inbox.DB in InTx", run: func(ctx context.Context) error {
			return inbox.InTx(ctx, func(*sql.Tx) error { return joined.QueryRowContext(ctx, query).Scan(new(string)) })
		}},
		{name: "the transaction of InTx", onDriver: true, run: func(ctx context.Context) error {
			return inbox.InTx(ctx, func(tx *sql.Tx) error { return tx.QueryRowContext(ctx, query).Scan(new(string)) })
		}},
	}

	if s.Engine == testdb.PGX {
		reads = append(reads, slowPgxReads(s)...)
	}

	return reads
}

func slowPgxReads(s *fixture.Service) []slowRead {
	pool, query := pgxinbox.NewPool(s.Inbox, nil), s.SlowQuery()

	return []slowRead{
		{name: "pgx Exec", run: func(ctx context.Context) error { return errorOf(pool.Exec(ctx, query)) }},
		{name: "pgx QueryRow", run: func(ctx context.Context) error { return pool.QueryRow(ctx, query).Scan(new(string)) }},
		{name: "pgx rows.Next", run: func(ctx context.Context) error {
			rows, _ := pool.Query(ctx, s.SlowRows()) // CollectRows returns the error

			return errorOf(pgx.CollectRows(rows, pgx.RowTo[string]))
		}},
		{name: "pgx SendBatch", run: func(ctx context.Context) error {
			batch := new(pgx.Batch)
			batch.Queue(query)

			return pool.SendBatch(ctx, batch).Close()
		}},
		{name: "pgx BeginFunc", run: func(ctx context.Context) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return tx.QueryRow(ctx, query).Scan(new(string)) })
		}},
		{name: "pgxinbox.TxFromContext", onDriver: true, run: func(ctx context.Context) error {
			tx, _ := pgxinbox.TxFromContext(ctx)

			return tx.QueryRow(ctx, query).Scan(new(string))
		}},
	}
}

func slowQuery(s *fixture.Service) func(context.Context) error {
	return func(ctx context.Context) error {
		return s.Inbox.DB().QueryRowContext(ctx, s.SlowQuery()).Scan(new(string))
	}
}

func drain(rows *sql.Rows, err error) error {
	if err != nil {
		return err
	}
	defer rows.Close()

	for rows.Next() { // the rows do not matter
	}

	return rows.Err()
}

// forEachSlowRead runs test for each way to read, on each engine. Bun's driver cannot interrupt a query.
func forEachSlowRead(t *testing.T, sentence string, test func(t *testing.T, s *fixture.Service, read slowRead), opts ...inbox.Option) {
	t.Helper()

	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.All...), sentence, func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Grace", time.Millisecond)
		s := fixture.New(t, db, append([]inbox.Option{fixture.Consumer("billing")}, opts...)...)

		for _, read := range slowReads(s) {
			t.Run(read.name, func(t *testing.T) { test(t, s, read) }) // in turn, because SQLite has one writer
		}
	})
}

func timingOut(ctx context.Context, read func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, soon)
	defer cancel()

	return read(ctx)
}

// cancelling ends a read as an errgroup does when another of its goroutines fails.
func cancelling(ctx context.Context, read func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(soon, cancel).Stop()

	return read(ctx)
}

func requireNoCancellation(t *testing.T, what string, err error) {
	t.Helper()

	if errors.Is(err, context.Canceled) {
		t.Errorf("%s matches context.Canceled: %v", what, err)
	}
}

func requireTimeout(t *testing.T, read slowRead, seenByHandler, seenByRouter error) {
	t.Helper()
	requireNoCancellation(t, "the handler's error", seenByHandler)
	requireNoCancellation(t, "the middleware's error", seenByRouter)

	if !read.onDriver { // lib/pq has an error of its own
		require.ErrorIs(t, seenByHandler, context.DeadlineExceeded)
		require.ErrorIs(t, seenByRouter, context.DeadlineExceeded)
	}
}

func TestATimeoutIsNoCancellation(t *testing.T) {
	t.Parallel()

	forEachSlowRead(t, "if the read has its own limit", func(t *testing.T, s *fixture.Service, read slowRead) {
		var seen error

		err := s.Handle(read.name, func(ctx context.Context) error {
			seen = timingOut(ctx, read.run)

			return seen
		})
		requireTimeout(t, read, seen, err)
	})

	forEachSlowRead(t, "under Timeout", func(t *testing.T, s *fixture.Service, read slowRead) {
		var seen error

		_, err := s.Inbox.Middleware(middleware.Timeout(soon)(func(msg *message.Message) ([]*message.Message, error) {
			seen = read.run(msg.Context())

			return nil, seen
		}))(delivery(read.name))
		requireTimeout(t, read, seen, err)
	})

	forEachSlowRead(t, "under WithTxTimeout", func(t *testing.T, s *fixture.Service, read slowRead) {
		err := s.Handle(read.name, read.run)
		requireNoCancellation(t, "the middleware's error", err)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	}, inbox.WithTxTimeout(3*soon))

	testdb.ForEach(t, testdb.All, "if the handler answers WithTxTimeout with a cancellation", func(t *testing.T, db *testdb.DB) {
		errGaveUp := errors.New("gave up")

		err := fixture.Handle(newInbox(t, db, inbox.WithTxTimeout(short)), delivery("e1"), func(ctx context.Context) error {
			<-ctx.Done()

			return fmt.Errorf("%w: %w", errGaveUp, context.Canceled)
		})
		requireNoCancellation(t, "the middleware's error", err)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, errGaveUp)
	})
}

// An interruption between two rows costs no transaction, so these handlers may also succeed.
func TestAToleratedCancellationFailsLoudly(t *testing.T) {
	t.Parallel()

	forEachSlowRead(t, "in a later statement", func(t *testing.T, s *fixture.Service, read slowRead) {
		err := s.Handle(read.name, func(ctx context.Context) error {
			_ = cancelling(ctx, read.run)

			err := s.Write(ctx, read.name)
			if err != nil && !read.onDriver { // or a repository's retry loop would never end
				require.ErrorIs(t, err, context.Canceled)
			}

			return err
		})
		requireNoCancellation(t, "the middleware's error", err)
		require.Equal(t, "committed", s.Effects(t)[read.name] == 1, err == nil)
	})

	forEachSlowRead(t, "in the commit", func(t *testing.T, s *fixture.Service, read slowRead) {
		err := s.Handle(read.name, func(ctx context.Context) error {
			err := s.Write(ctx, read.name)
			_ = cancelling(ctx, read.run)

			return err
		})
		requireNoCancellation(t, "the middleware's error", err)
		require.Equal(t, "committed", s.Effects(t)[read.name] == 1, err == nil)
	})
}

func TestACancellationStaysQuiet(t *testing.T) {
	t.Parallel()

	forEachSlowRead(t, "if it is the handler's own", func(t *testing.T, s *fixture.Service, read slowRead) {
		var returned error

		err := s.Handle(read.name, func(ctx context.Context) error {
			returned = cancelling(ctx, read.run)

			return returned
		})
		require.Equal(t, "the middleware's error", err, returned)

		if !read.onDriver {
			require.ErrorIs(t, err, context.Canceled)
		}
	})

	forEachSlowRead(t, "in a shutdown, even if the handler continues", func(t *testing.T, s *fixture.Service, read slowRead) {
		ctx, shutDown := context.WithCancel(t.Context())
		defer shutDown()

		err := fixture.Handle(s.Inbox, message.NewMessageWithContext(ctx, read.name, nil), func(ctx context.Context) error {
			time.AfterFunc(soon, shutDown)
			_ = read.run(ctx)

			return s.Write(context.WithoutCancel(ctx), read.name)
		})
		if !read.onDriver && read.name != "rows.Next" { // whose error may come from database/sql's own goroutine
			require.ErrorIs(t, err, context.Canceled)
		}
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "for a later statement with the cancelled context", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"))
		pool := pgxinbox.NewPool(s.Inbox, nil)

		require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error {
			return cancelling(ctx, func(ctx context.Context) error {
				_, _ = pool.Exec(ctx, s.SlowQuery())

				return errorOf(pool.Exec(ctx, "SELECT 1"))
			})
		}), context.Canceled)
	})
}

func TestAFailedAttemptLeavesATrace(t *testing.T) {
	t.Parallel()

	type handler func(ctx context.Context, s *fixture.Service) error

	for name, c := range map[string]struct {
		handle handler
		traces int
	}{
		"after a query's timeout": {func(ctx context.Context, s *fixture.Service) error {
			return timingOut(ctx, slowQuery(s))
		}, 1},
		"after a tolerated cancellation": {func(ctx context.Context, s *fixture.Service) error {
			_ = testdb.UntilInterrupted(func() error { return cancelling(ctx, slowQuery(s)) })

			return s.Write(ctx, "e1")
		}, 1},
		"except for the handler's own cancellation": {func(ctx context.Context, s *fixture.Service) error {
			return cancelling(ctx, slowQuery(s))
		}, 0},
	} {
		testdb.ForEach(t, testdb.ExceptPgdriver(testdb.All...), name, func(t *testing.T, db *testdb.DB) {
			s, poisonTopic := fixture.New(t, db), running.NewPubSub(t)
			poisoned := running.Collect(t, poisonTopic, "poison")

			queue, err := middleware.PoisonQueueWithFilter(poisonTopic, "poison", func(err error) bool { return !errors.Is(err, context.Canceled) })
			require.OK(t, err)

			log, plain, queued := fixture.NewLog(), running.NewBroker(), running.NewBroker()
			router := message.NewDefaultRouter(log)
			handle := func(msg *message.Message) error { return c.handle(msg.Context(), s) }

			router.AddConsumerHandler("plain", "orders", plain, handle).AddMiddleware(s.Inbox.Middleware)
			router.AddConsumerHandler("queued", "orders", queued, handle).AddMiddleware(queue, s.Inbox.Middleware)
			running.Run(t, router)

			for _, broker := range []running.Broker{plain, queued} {
				msg := delivery("e1")
				broker <- msg

				require.Eventually(t, "an answer", msgstate.AnswerOf(msg).IsGiven)
			}

			require.Equal(t, "the router's log lines", len(log.Lines(watermill.ErrorLogLevel, "Handler returned error")), c.traces)
			require.Equal(t, "poison copies", len(poisoned()), c.traces)
		})
	}
}
