package deprecated_test

import (
	"context"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func requireDeadLetter(t *testing.T, ib *inbox.Inbox, attempts int, lastError string) {
	t.Helper()

	dead := testdb.Dead(t, ib)
	require.Equal(t, "dead letters", len(dead), 1)
	require.Equal(t, "attempts", dead[0].Attempts, attempts)
	require.Equal(t, "rejected", dead[0].Rejected, false)
	require.Equal(t, "last error", dead[0].LastError, lastError)
	require.Equal(t, "payload", string(dead[0].Message.Payload), "order e1")
}

func TestWithMaxAttemptsAsAnOptionOfNew(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "inboxes share the count", func(t *testing.T, db *testdb.DB) {
		reported := 0
		hooks := inbox.WithHooks(inbox.Hooks{Dead: func(context.Context, inbox.Event, error) { reported++ }})
		first := newInbox(t, db, hooks, inbox.WithMaxAttempts(3))
		second := newInbox(t, db, hooks, inbox.WithMaxAttempts(3), inbox.WithCrashGuard())

		require.ErrorIs(t, deliver(first, newMessage("e1"), decline), errDeclined)
		require.ErrorIs(t, deliver(second, newMessage("e1"), decline), errDeclined)
		require.OK(t, deliver(first, newMessage("e1"), decline))
		require.OK(t, deliver(second, newMessage("e1"), succeed)) // a duplicate

		requireDeadLetter(t, first, 3, "card declined")
		require.Equal(t, "calls of the hook", reported, 1)
		require.Equal(t, "rows left from counting", db.Count(t, "inbox_steps"), 0)
	})

	testdb.ForEachDialect(t, "panics count, and Backlog dispatches the requeued message", func(t *testing.T, db *testdb.DB) {
		ib, broker := newInbox(t, db, inbox.WithMaxAttempts(2)), newBroker()
		consume(t, ib, "billing", broker, func(*message.Message) error { panic("no customer") })
		running.Publish(t, broker, "orders", newMessage("e1"))
		requireDeadLetter(t, ib, 2, "handler panicked: no customer")

		backlog, err := ib.Backlog("billing")
		require.OK(t, err)
		consume(t, ib, "billing-backlog", backlog, succeed)

		_, err = ib.Requeue(t.Context(), keyOf("e1"))
		require.OK(t, err)
		require.Eventually(t, "the event is processed", func() bool {
			return len(testdb.Entries(t, ib, inbox.Filter{State: inbox.StateProcessed})) == 1
		})
	})

	testdb.ForEachDialect(t, "is the default of subscribers", func(t *testing.T, db *testdb.DB) {
		var calls atomic.Int64

		ib, broker := newInbox(t, db, inbox.WithMaxAttempts(2)), newBroker()
		sub, err := ib.Subscriber("billing", broker, inbox.WithStoreOnFailure(), inbox.WithBackoff(time.Millisecond, time.Millisecond))
		require.OK(t, err)

		consume(t, ib, "billing", sub, func(*message.Message) error {
			calls.Add(1)

			return errDeclined
		})
		running.Publish(t, broker, "orders", newMessage("e1"))

		require.Eventually(t, "a dead letter", func() bool { return len(testdb.Dead(t, ib)) == 1 })
		require.Equal(t, "calls", calls.Load(), 2)
	})

	testdb.ForEachDialect(t, "shutdowns, skips and duplicates do not count", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, inbox.WithMaxAttempts(1), inbox.WithCrashGuard())

		ctx, shutDown := context.WithCancel(t.Context())
		defer shutDown()

		interrupted := newMessage("e1")
		interrupted.SetContext(ctx)
		require.ErrorIs(t, deliver(ib, interrupted, func(*message.Message) error {
			shutDown()

			return errDeclined
		}), errDeclined)

		require.OK(t, deliver(ib, newMessage("e1"), func(*message.Message) error { return inbox.ErrSkip }))
		require.OK(t, deliver(ib, newMessage("e1"), succeed))
		require.OK(t, deliver(ib, newMessage("e1"), decline))

		require.Equal(t, "processed", len(testdb.Entries(t, ib, inbox.Filter{State: inbox.StateProcessed})), 1)
		require.Equal(t, "rows left from counting", db.Count(t, "inbox_steps"), 0)
	})
}

const childVariable = "INBOX_TEST_CRASH_IN"

var crashGuard = []inbox.Option{inbox.WithMaxAttempts(2), inbox.WithCrashGuard()}

// dieInHandler is a process that is killed while it handles e1.
func dieInHandler(database process.Database) error {
	db, err := database.Open()
	if err != nil {
		return err
	}

	identity := []inbox.Option{fixture.Consumer("billing"), fixture.Source("orders")}

	ib, err := db.NewInbox(slices.Concat(running.Batching(), crashGuard, identity)...)
	if err != nil {
		return err
	}

	if err := ib.Migrate(context.Background()); err != nil {
		return err
	}

	return deliver(ib, newMessage("e1"), func(*message.Message) error {
		return syscall.Kill(os.Getpid(), syscall.SIGKILL)
	})
}

func TestWithCrashGuard(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "a message that kills the process becomes a dead letter", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, crashGuard...)

		for range 2 {
			child := process.Start(t, childVariable, process.DatabaseOf(db))
			require.Equal(t, "end of the child", child.AwaitEnd(t), "signal: killed")
		}

		require.OK(t, deliver(ib, newMessage("e1"), succeed))
		requireDeadLetter(t, ib, 2, "out of attempts after 2: the last attempt recorded no result, so the process probably died")
	})
}
