package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const lateStatement = "late-statement"

func awaitLateWarning(t *testing.T, s *fixture.Service) {
	t.Helper()
	require.Eventually(t, "the warning", func() bool { return s.Log.Count(lateStatement) > 0 })
}

// staleContext returns the context of a new event's handler that has ended with this outcome.
func staleContext(t *testing.T, ib *inbox.Inbox, outcome error) (stale context.Context) {
	t.Helper()
	require.ErrorIs(t, fixture.Handle(ib, message.NewMessage(watermill.NewUUID(), nil), func(ctx context.Context) error {
		stale = ctx

		return outcome
	}), outcome)

	return stale
}

// lockingLog writes under a mutex, as a logger with a table does.
type lockingLog struct {
	fixture.Log

	mu sync.Mutex
}

func (l *lockingLog) With(watermill.LogFields) watermill.LoggerAdapter { return l }

func (l *lockingLog) Error(msg string, err error, fields watermill.LogFields) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.Log.Error(msg, err, fields)
}

func TestLateStatements(t *testing.T) {
	t.Parallel()

	on(t, testdb.All, "that end with the handler's context are named once, and only after a success", func(t *testing.T, s *service) {
		writeLate := func(outcome error) {
			require.ErrorIs(t, s.Write(staleContext(t, s.Inbox, outcome), "late"), sql.ErrTxDone)
		}

		writeLate(errFailed)
		s.Log.RequireWarnings(t)

		writeLate(nil)
		writeLate(nil)
		s.RequireOnce(t)

		awaitLateWarning(t, s.Service)
		s.Log.RequireWarnings(t, lateStatement)
	})

	for name, write := range map[string]func(ctx context.Context, s *service) error{
		"a write": func(ctx context.Context, s *service) error { return s.Write(ctx, "late") },
		"a transaction": func(ctx context.Context, s *service) error {
			return s.transact(ctx, func(*sql.Tx) error { return nil })
		},
	} {
		on(t, testdb.All, "are named for "+name+", but not for a read", func(t *testing.T, s *service) {
			stale := staleContext(t, s.Inbox, nil)

			require.ErrorIs(t, s.read(stale), sql.ErrTxDone)
			require.OK(t, s.handle(t, s.read)) // a warning would have had time
			s.Log.RequireWarnings(t)

			require.ErrorIs(t, write(stale, s), sql.ErrTxDone)
			awaitLateWarning(t, s.Service)
		})
	}

	testdb.ForEachDialect(t, "may come from the inbox's own logger", func(t *testing.T, db *testdb.DB) {
		log := &lockingLog{Log: fixture.NewLog()}
		ib := db.New(t, fixture.Consumer("billing"), inbox.WithLogger(log))

		defer ib.DB().Close()

		stale := staleContext(t, ib, nil)

		refusal := make(chan error, 1)

		go func() {
			log.mu.Lock()
			defer log.mu.Unlock()

			refusal <- db.WriteEffect(stale, ib.DB(), "a line of the log")
		}()

		require.ErrorIs(t, require.Await(t, "the statement's end", refusal), sql.ErrTxDone)
		require.Eventually(t, "the warning", func() bool { return log.Count(lateStatement) == 1 })
	})

	commit := func(ctx context.Context) error { return inbox.InTx(ctx, func(*sql.Tx) error { return nil }) }

	for name, c := range map[string]struct {
		handle  func(ctx context.Context) error
		timeout time.Duration
		dead    int
	}{
		"run under Subscriber after InTx":       {commit, require.Patience, 0},
		"run under Subscriber without InTx":     {func(context.Context) error { return nil }, require.Patience, 0},
		"are refused after a subscriber's nack": {func(context.Context) error { return errFailed }, require.Patience, 1},
		"are refused after the handler's timeout": {func(ctx context.Context) error {
			<-ctx.Done()

			return nil
		}, 50 * time.Millisecond, 1},
	} {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			s := fixture.New(t, db)
			orders, router := running.NewBroker(), running.NewRouter(t)
			stale := make(chan context.Context, 1)

			stored, err := s.Inbox.Subscriber("billing", orders, inbox.WithMaxAttempts(1), inbox.WithHandlerTimeout(c.timeout))
			require.OK(t, err)

			router.AddConsumerHandler("billing", "orders", stored, func(msg *message.Message) error {
				stale <- context.WithoutCancel(msg.Context())

				return c.handle(msg.Context())
			})

			stop := running.Run(t, router)
			orders.DeliverIDs(t, "e1")

			ctx := require.Await(t, "the handler's call", stale)
			if c.dead > 0 {
				testdb.AwaitDead(t, s.Inbox, c.dead)
			} else {
				db.AwaitEmptyQueue(t)
			}

			stop()

			limited, cancel := context.WithTimeout(ctx, require.Patience)
			defer cancel()

			if c.dead > 0 {
				require.ErrorIs(t, s.Write(ctx, "late"), sql.ErrTxDone)
				require.ErrorIs(t, s.Write(limited, "limited"), sql.ErrTxDone)
			} else {
				require.OK(t, errors.Join(s.Write(ctx, "late"), s.Write(limited, "limited")))
				s.RequireOnce(t, "late", "limited")
			}

			require.Equal(t, "warnings", s.Log.Count(lateStatement), 0)
		})
	}

	testdb.ForEachDialect(t, "of a handler itself are refused after its InTx", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db)
		orders, router := running.NewBroker(), running.NewRouter(t)
		refusals := make(chan error, 2)

		stored, err := s.Inbox.Subscriber("billing", orders)
		require.OK(t, err)

		router.AddConsumerHandler("billing", "orders", stored, func(msg *message.Message) error {
			derived, cancel := context.WithCancel(msg.Context())
			defer cancel()

			err := commit(derived)
			refusals <- s.Write(msg.Context(), "late")
			refusals <- s.Write(derived, "late")

			return err
		})

		running.Run(t, router)
		orders.DeliverIDs(t, "e1")

		for range cap(refusals) {
			require.ErrorIs(t, require.Await(t, "the statement's end", refusals), sql.ErrTxDone)
		}

		awaitLateWarning(t, s)
	})
}

// startAtReturn returns a handler whose goroutine calls fn as soon as the handler has lost its transaction, which is
// usually before the commit. The context of fn is the result of derive. result gets the error of the last call of fn.
func startAtReturn(
	derive func(context.Context) context.Context, fn func(ctx context.Context) error, outcome error,
) (handler func(ctx context.Context) error, result func() error) {
	var (
		all  sync.WaitGroup
		last *error
	)

	handler = func(ctx context.Context) error {
		err, derived := new(error), derive(ctx)
		last = err

		all.Go(func() {
			for hasTx(ctx) {
				runtime.Gosched()
			}

			*err = fn(derived)
		})

		return outcome
	}

	return handler, func() error {
		all.Wait()

		return *last
	}
}

func hasTx(ctx context.Context) bool {
	_, ok := inbox.TxFromContext(ctx)

	return ok
}

func TestAGoroutineThatOutlivesItsHandler(t *testing.T) {
	t.Parallel()

	limit := func(t *testing.T, ctx context.Context) context.Context {
		limited, cancel := context.WithTimeout(ctx, require.Patience)
		t.Cleanup(cancel)

		return limited
	}

	withClients(t, testdb.All, "writes after the commit, and only then", func(t *testing.T, s *service, c client) {
		write := func(ctx context.Context) error {
			return cmp.Or(c.exec(ctx, s.add("plain")), c.transact(ctx, func(tx exec) error { return tx(ctx, s.add("in a transaction")) }))
		}

		s.requireOnPool(t, write, "plain", "in a transaction")

		for _, detach := range []func(context.Context) context.Context{
			context.WithoutCancel,
			func(ctx context.Context) context.Context { return limit(t, context.WithoutCancel(ctx)) },
		} {
			handler, result := startAtReturn(detach, write, errFailed)
			require.ErrorIs(t, s.handle(t, handler), errFailed)
			require.ErrorIs(t, result(), sql.ErrTxDone)
			s.RequireOnce(t)

			handler, result = startAtReturn(detach, write, nil)
			require.OK(t, errors.Join(s.handle(t, handler), result()))
			s.RequireOnce(t, "plain", "in a transaction")
			s.Exec(t, "DELETE FROM "+s.Table("effects"))
		}

		s.requireWarnings(t, lateStatement, 0)
	})

	withClients(t, testdb.All, "is refused if its context ends with the handler's", func(t *testing.T, s *service, c client) {
		derive := func(ctx context.Context) context.Context { return limit(t, ctx) }
		handler, result := startAtReturn(derive, func(ctx context.Context) error { return c.exec(ctx, s.add("tick")) }, nil)

		require.OK(t, s.handle(t, handler))
		require.Equal(t, "the write is refused", result() != nil, true)
		s.RequireOnce(t)
	})

	withClients(t, testdb.All, "loses no write that meets the handler's return", func(t *testing.T, s *service, c client) {
		const writers = 20

		written := make(chan error, writers)

		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			for range writers { // they queue for the connection
				go func() { written <- c.exec(context.WithoutCancel(ctx), s.add("late")) }()
			}

			written <- <-written

			return nil
		}))

		for range writers {
			require.OK(t, require.Await(t, "a write", written))
		}

		require.Equal(t, "effects", s.Effects(t), map[string]int{"late": writers})
	})

	on(t, testdb.All, "reads the rest of its result", func(t *testing.T, s *service) {
		reading, handled, read := make(chan struct{}, 3), make(chan struct{}), make(chan error)

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			ctx = context.WithoutCancel(ctx)

			go func() {
				read <- s.eachRow(ctx, abc, func(value string) error {
					reading <- struct{}{}
					<-handled

					return s.Write(ctx, value)
				})
			}()

			<-reading

			return nil
		}))

		close(handled)
		require.OK(t, require.Await(t, "the last row", read))
		s.RequireOnce(t, "a", "b", "c")
	})

	on(t, testdb.All, "leaves the handler's context to its AfterCommit function", func(t *testing.T, s *service) {
		var captured error

		written := make(chan error, 1)

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			inbox.AfterCommit(ctx, func(context.Context) {
				late, waits := running.NotifyWait(limit(t, context.WithoutCancel(ctx)))
				go func() { written <- s.Write(late, "late") }()

				require.Await(t, "the write to begin", waits)
				captured = errors.Join(s.read(t.Context()), ctx.Err())
			})

			return nil
		}))
		require.OK(t, errors.Join(captured, require.Await(t, "the write", written)))
		s.RequireOnce(t, "late")
	})
}
