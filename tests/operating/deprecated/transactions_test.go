package deprecated_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWithLockTimeout(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "a concurrent duplicate gives up", func(t *testing.T, db *testdb.DB) {
		hasty := newInbox(t, db.WithoutTxLock(t), inbox.WithLockTimeout(50*time.Millisecond))
		release := blockInHandler(t, newInbox(t, db), "e1")
		duplicate := make(chan error, 1)

		go func() { duplicate <- deliver(hasty, newMessage("e1"), decline) }()

		// MySQL would give up by itself after 50 s.
		require.ErrorIs(t, require.AwaitWithin(t, 30*time.Second, "the duplicate", duplicate), inbox.ErrInFlight)
		release()
		require.OK(t, deliver(hasty, newMessage("e1"), decline))
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "has no effect with _txlock=immediate", func(t *testing.T, db *testdb.DB) {
		var retries atomic.Int32

		hooks := inbox.Hooks{Retried: func(context.Context, inbox.Event, error) { retries.Add(1) }}
		pool := db.WithBusyTimeout(t, 200*time.Millisecond)
		waiting := newInbox(t, pool, inbox.WithLockTimeout(time.Millisecond), inbox.WithHooks(hooks))
		release := blockInHandler(t, newInbox(t, db), "e1")
		duplicate := make(chan error, 1)

		go func() { duplicate <- deliver(waiting, newMessage("e1"), decline) }()

		require.Eventually(t, "the duplicate's first wait has ended", func() bool { return retries.Load() > 0 || len(duplicate) > 0 })
		release()
		require.OK(t, require.Await(t, "the duplicate", duplicate))
	})

	testdb.ForEach(t, testdb.All, "the handler keeps its own timeout", func(t *testing.T, db *testdb.DB) {
		query := map[inbox.Dialect]string{
			inbox.Postgres: "SHOW lock_timeout", inbox.MySQL: "SELECT @@innodb_lock_wait_timeout", inbox.SQLite: "PRAGMA busy_timeout",
		}[db.Engine.Dialect]
		timeoutInHandler := func(id string, opts ...inbox.Option) (timeout string) {
			require.OK(t, deliver(newInbox(t, db, opts...), newMessage(id), func(msg *message.Message) error {
				tx, _ := inbox.TxFromContext(msg.Context())

				return tx.QueryRowContext(msg.Context(), query).Scan(&timeout)
			}))

			return timeout
		}

		usual := timeoutInHandler("e1")
		require.Equal(t, "timeout", timeoutInHandler("e2", inbox.WithLockTimeout(7*time.Second)), usual)
	})
}

func TestWithMaxTxRetries(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "limits the retries after conflicts", func(t *testing.T, db *testdb.DB) {
		calls := 0
		err := deliver(newInbox(t, db, inbox.WithMaxTxRetries(2)), newMessage("e1"), func(msg *message.Message) error {
			calls++
			tx, _ := inbox.TxFromContext(msg.Context())
			_, err := tx.ExecContext(msg.Context(), `DO $$ BEGIN RAISE serialization_failure; END $$`)

			return err
		})

		require.ErrorNames(t, err, "serialization_failure")
		require.Equal(t, "calls", calls, 3)
	})
}

func TestInvalidOptionsAreNamed(t *testing.T) {
	t.Parallel()

	for want, opts := range map[string][]inbox.Option{
		"WithLockTimeout(0s)":        {inbox.WithLockTimeout(0)},
		"shorter than WithTxTimeout": {inbox.WithLockTimeout(time.Second), inbox.WithTxTimeout(time.Second)},
		"WithMaxTxRetries(0)":        {inbox.WithMaxTxRetries(0)},
		"WithMaxAttempts(0)":         {inbox.WithMaxAttempts(0)},
		"requires WithMaxAttempts":   {inbox.WithCrashGuard()},
	} {
		_, err := inbox.Schema(inbox.Postgres, opts...)
		require.ErrorNames(t, err, want)
	}
}

// blockInHandler delivers a message and keeps its transaction open until release is called.
func blockInHandler(t *testing.T, ib *inbox.Inbox, id string) (release func()) {
	t.Helper()

	entered, released, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)

	go func() {
		done <- deliver(ib, newMessage(id), func(*message.Message) error {
			close(entered)

			select {
			case <-released:
			case <-t.Context().Done():
			}

			return nil
		})
	}()

	require.Await(t, "the handler", entered)

	return func() {
		close(released)
		require.OK(t, require.Await(t, "the commit", done))
	}
}
