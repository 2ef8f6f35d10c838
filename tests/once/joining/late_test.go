package joining_test

import (
	"context"
	"database/sql"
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

const lateStatement = "came after the end of its handler's transaction"

func awaitLateWarning(t *testing.T, s *fixture.Service) {
	t.Helper()
	require.Eventually(t, "the warning", func() bool { return s.Log.Count(lateStatement) > 0 })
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

	everywhere(t, "are named once, and only after a success", func(t *testing.T, s *service) {
		writeLate := func(outcome error) {
			var stale context.Context

			require.OK(t, unlessOnPurpose(s.handle(t, func(ctx context.Context) error {
				stale = context.WithoutCancel(ctx)

				return outcome
			})))
			require.ErrorIs(t, s.write(stale, "late"), sql.ErrTxDone)
		}

		writeLate(errFailed)
		s.Log.RequireWarnings(t)

		writeLate(nil)
		writeLate(nil)
		awaitLateWarning(t, s.Service)
		s.Log.RequireWarnings(t, lateStatement)
	})

	for name, write := range map[string]func(ctx context.Context, s *service) error{
		"a write": func(ctx context.Context, s *service) error { return s.write(ctx, "late") },
		"a transaction": func(ctx context.Context, s *service) error {
			return s.transact(ctx, func(*sql.Tx) error { return nil })
		},
	} {
		on(t, testdb.All, "whose context can end are named for "+name+", but not for a read", func(t *testing.T, s *service) {
			var stale context.Context

			require.OK(t, s.handle(t, func(ctx context.Context) error {
				stale = context.WithoutCancel(ctx)

				return nil
			}))

			ctx, cancel := context.WithCancel(stale)
			defer cancel()

			require.ErrorIs(t, s.read(ctx), sql.ErrTxDone)
			require.OK(t, s.handle(t, s.read)) // a warning would have had time
			s.Log.RequireWarnings(t)

			require.ErrorIs(t, write(ctx, s), sql.ErrTxDone)
			awaitLateWarning(t, s.Service)
		})
	}

	testdb.ForEachDialect(t, "may come from the inbox's own logger", func(t *testing.T, db *testdb.DB) {
		log := &lockingLog{Log: fixture.NewLog()}
		ib := db.New(t, fixture.Consumer("billing"), inbox.WithLogger(log))

		defer ib.DB().Close()

		var stale context.Context

		require.OK(t, fixture.Handle(ib, message.NewMessage("e1", nil), func(ctx context.Context) error {
			stale = context.WithoutCancel(ctx)

			return nil
		}))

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
		handle   func(ctx context.Context) error
		timeout  time.Duration
		dead     int
		warnings int
	}{
		"are named under Subscriber":              {commit, require.Patience, 0, 1},
		"are not named after a subscriber's nack": {func(context.Context) error { return errFailed }, require.Patience, 1, 0},
		"are not named after the handler's timeout": {func(ctx context.Context) error {
			<-ctx.Done()

			return nil
		}, 50 * time.Millisecond, 1, 0},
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
			require.ErrorIs(t, s.Write(ctx, "late"), sql.ErrTxDone)
			require.Eventually(t, "the warnings", func() bool { return s.Log.Count(lateStatement) == c.warnings })
		})
	}
}
