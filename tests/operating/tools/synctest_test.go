package tools_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// failAnEvent delivers an event whose first attempt fails, and returns the handler's count of attempts.
func failAnEvent(t *testing.T, backoff time.Duration) *atomic.Int32 {
	t.Helper()

	db := testdb.Open(t, testdb.SQLite)
	db.SetDuration(t, "Poll", backoff)

	attempts := new(atomic.Int32)
	orders := fixture.Serve(t, fixture.New(t, db).Inbox, func(*message.Message) error {
		if attempts.Add(1) == 1 {
			return errors.New("the first attempt fails")
		}

		return nil
	}, inbox.WithBackoff(backoff, backoff), inbox.WithLease(time.Hour))
	orders.DeliverIDs(t, "order-1")

	return attempts
}

// The advice is in docs/testing.md.
func TestRetriesFollowTheDatabasesClock(t *testing.T) {
	t.Parallel()

	t.Run("which a bubble of synctest does not advance", func(t *testing.T) {
		t.Parallel()

		synctest.Test(t, func(t *testing.T) {
			attempts := failAnEvent(t, time.Hour)

			<-time.After(3 * time.Hour) // on the bubble's clock
			synctest.Wait()
			require.Equal(t, "attempts", attempts.Load(), 1)
		})
	})

	t.Run("so a test needs a short backoff", func(t *testing.T) {
		t.Parallel()

		attempts := failAnEvent(t, 10*time.Millisecond)
		require.Eventually(t, "the retry", func() bool { return attempts.Load() == 2 })
	})
}
