package conformance_test

// Many repositories repeat every error but a cancellation. Once a timeout has ended the handler's transaction, no
// further try can succeed, so such a loop must end, and the attempt must still leave a log line.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// retryLoop is a repository's loop, which also ends with its context, as backoff's does. It reports if it has to give up.
func retryLoop(ctx context.Context, t *testing.T, try func(isFirst bool) error) (err error) {
	t.Helper()

	const maxTries = 5

	for i := range maxTries {
		err = try(i == 0)
		if err == nil || errors.Is(err, context.Canceled) || ctx.Err() != nil {
			return err
		}
	}

	t.Errorf("the loop still runs after %d tries: %v", maxTries, err)

	return err
}

// timeOutThen returns a try that is too slow the first time, and otherwise calls later.
func timeOutThen(ctx context.Context, slow, later func(context.Context) error) func(isFirst bool) error {
	return func(isFirst bool) error {
		if isFirst {
			return testdb.UntilInterrupted(func() error { return timingOut(ctx, slow) })
		}

		return later(ctx)
	}
}

func TestARetryLoopEndsAfterATimeout(t *testing.T) {
	t.Parallel()

	// loopThenAnswer returns the middleware's error. It returns false for a read whose timeout ends no loop: the transaction
	// itself gives its driver's errors, and a timeout between two rows does not end it.
	loopThenAnswer := func(t *testing.T, s *fixture.Service, read slowRead, answer func(*message.Message, error) error) (ran bool, err error) {
		if read.onDriver || read.name == "rows.Next" {
			return false, nil
		}

		msg := delivery(read.name)

		return true, fixture.Handle(s.Inbox, msg, func(ctx context.Context) error {
			err := retryLoop(ctx, t, timeOutThen(ctx, read.run, read.run))
			if ctx.Err() != nil { // on MySQL, the inbox may first repeat the handler at another isolation level
				return err
			}

			return answer(msg, err)
		})
	}

	for name, answer := range map[string]func(msg *message.Message, err error) error{
		"and its error is loud":                        func(_ *message.Message, err error) error { return err },
		"and a bare cancellation in its place is loud": func(*message.Message, error) error { return context.Canceled },
		"and its error is loud beside a nack": func(msg *message.Message, err error) error {
			msg.Nack()

			return err
		},
	} {
		forEachSlowRead(t, name, func(t *testing.T, s *fixture.Service, read slowRead) {
			if ran, err := loopThenAnswer(t, s, read, answer); ran {
				require.Equal(t, "the attempt has failed", err != nil, true)
				requireNoCancellation(t, "the middleware's error", err)
			}
		})
	}

	forEachSlowRead(t, "and a nack in its place is loud", func(t *testing.T, s *fixture.Service, read slowRead) {
		const line = "nacked its message after a statement's timeout"

		before := s.Log.Count(line)

		ran, err := loopThenAnswer(t, s, read, func(msg *message.Message, _ error) error {
			msg.Nack()

			return nil
		})
		if ran {
			require.OK(t, err)
			require.Equal(t, "new log lines", s.Log.Count(line)-before, 1)
			require.Equal(t, "recorded events", s.Count(t, "inbox"), 0)
		}
	})

	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.All...), "and a shutdown stays quiet", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"))

		ctx, shutDown := context.WithCancel(t.Context())
		defer shutDown()

		require.ErrorIs(t, fixture.Handle(s.Inbox, message.NewMessageWithContext(ctx, "e1", nil), func(ctx context.Context) error {
			return retryLoop(ctx, t, timeOutThen(ctx, slowQuery(s), func(ctx context.Context) error {
				shutDown()

				return s.Write(ctx, "e1")
			}))
		}), context.Canceled)
	})
}

// The server's timeout is an ordinary error, which aborts the transaction. The next try ends the handler's context, and the
// inbox repeats the handler with a savepoint around each statement, so that the loop works as on a pool.
func TestARetryLoopEndsAfterTheServersTimeout(t *testing.T) {
	t.Parallel()

	type exec func(ctx context.Context, query string) error

	for name, open := range map[string]func(ib *inbox.Inbox) exec{
		"on Inbox.DB": func(ib *inbox.Inbox) exec {
			return func(ctx context.Context, query string) error { return errorOf(ib.DB().ExecContext(ctx, query)) }
		},
		"on pgxinbox.Pool": func(ib *inbox.Inbox) exec {
			pool := pgxinbox.NewPool(ib, nil)

			return func(ctx context.Context, query string) error { return errorOf(pool.Exec(ctx, query)) }
		},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, name, func(t *testing.T, db *testdb.DB) {
			s := fixture.New(t, db, fixture.Consumer("billing"))
			exec := open(s.Inbox)

			require.OK(t, s.Handle("e1", func(ctx context.Context) error {
				return retryLoop(ctx, t, func(isFirst bool) error {
					if isFirst {
						return exec(ctx, "SET LOCAL statement_timeout = 100; "+db.SlowQuery())
					}

					return exec(ctx, fmt.Sprintf("INSERT INTO %s (event) VALUES ('e1')", db.Table("effects")))
				})
			}))
			db.RequireOnce(t, "e1")
		})
	}
}

func TestAServiceWithARetryLoopFinishesItsEvent(t *testing.T) {
	t.Parallel()

	quickly := inbox.WithBackoff(time.Millisecond, time.Millisecond)

	type wiring func(t *testing.T, ib *inbox.Inbox, router *message.Router, source message.Subscriber, h message.NoPublishHandlerFunc)

	for name, wire := range map[string]wiring{
		"under the middleware": func(_ *testing.T, ib *inbox.Inbox, router *message.Router, source message.Subscriber, h message.NoPublishHandlerFunc) {
			router.AddMiddleware(inbox.FailuresOnly(nil), ib.Middleware)
			router.AddConsumerHandler("billing", "orders", source, h)
		},
		"under AddHandler": func(t *testing.T, ib *inbox.Inbox, router *message.Router, source message.Subscriber, h message.NoPublishHandlerFunc) {
			_, err := ib.AddConsumerHandler(router, "billing", "orders", source, h, quickly, inbox.WithoutOrder())
			require.OK(t, err)
		},
		"under Subscriber": func(t *testing.T, ib *inbox.Inbox, router *message.Router, source message.Subscriber, h message.NoPublishHandlerFunc) {
			stored, err := ib.Subscriber("billing", source, quickly)
			require.OK(t, err)

			router.AddMiddleware(inbox.FailuresOnly(nil), inbox.RecordErrors, inbox.PlainOnly(ib.Middleware))
			router.AddConsumerHandler("billing", "orders", stored, func(msg *message.Message) error {
				return inbox.InTx(msg.Context(), func(*sql.Tx) error { return h(msg) })
			})
		},
	} {
		testdb.ForEach(t, testdb.ExceptPgdriver(testdb.All...), name+", with one log line", func(t *testing.T, db *testdb.DB) {
			s := fixture.New(t, db, inbox.WithoutWarnings("serializable-handler")) // on MySQL, the slow query can cause it
			source := running.NewPubSub(t)
			router := message.NewDefaultRouter(s.Log)
			router.AddPlugin(s.Inbox.Plugin)

			var hasTimedOut atomic.Bool

			wire(t, s.Inbox, router, source, func(msg *message.Message) error {
				return retryLoop(msg.Context(), t, func(bool) error {
					if hasTimedOut.Load() {
						return s.Write(msg.Context(), msg.UUID)
					}

					err := testdb.UntilInterrupted(func() error { return timingOut(msg.Context(), slowQuery(s)) })
					hasTimedOut.Store(errors.Is(err, context.DeadlineExceeded))

					return err
				})
			})
			stop := running.Run(t, router)

			running.Publish(t, source, "orders", delivery("e1"))
			db.AwaitOnce(t, "e1")
			stop()

			lines := s.Log.Lines(watermill.ErrorLogLevel, "")
			require.Equal(t, fmt.Sprintf("the number of the log lines %q", lines), len(lines), 1)
			require.ErrorNames(t, errors.New(lines[0]), "Handler returned error", "deadline exceeded")
		})
	}
}

// A handler refunds a charge unless its error is a cancellation.
func TestAnAbortedTransactionIsNoCancellationOnPgxsPool(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "after a tolerated error", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"))
		pool := pgxinbox.NewPool(s.Inbox, nil)

		var seen []error

		require.OK(t, s.Handle("e1", func(ctx context.Context) error {
			_, _ = pool.Exec(ctx, "SELECT 1 / 0")
			seen = append(seen, errorOf(pool.Exec(ctx, "SELECT 1")))

			return seen[len(seen)-1]
		}))
		require.ErrorNames(t, seen[0], "cannot continue")
		requireNoCancellation(t, "the later statement's error", seen[0])
	})
}
