package partitions_test

import (
	"context"
	"sync"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAClaimThatWaitsForItsPartition(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, testdb.Postgres, "is retried", withSmallPool(func(t *testing.T, db *testdb.DB) {
		attachDuringRetry(t, db, 1, func(ib *inbox.Inbox, event string) {
			if err := deliver(ib, db, event); err != nil {
				t.Error(err)
			}
		})
	}))
	forOneDriver(t, "is handled even if no retry is left", func(t *testing.T, db *testdb.DB) {
		attachDuringRetry(t, db, 10, func(ib *inbox.Inbox, event string) { (&load{db: db}).deliver(t, ib, event) })
	})
}

// attachDuringRetry sends an event whose partition is being made. The temporary constraint rejects the claim until the given retry,
// which is routed to the default partition and waits there for the ATTACH.
func attachDuringRetry(t *testing.T, db *testdb.DB, retry int, send func(ib *inbox.Inbox, event string)) {
	t.Helper()

	const attachStep = 3 // after the constraint was added and validated

	var (
		retries, steps int
		sending        sync.WaitGroup
	)

	defer sending.Wait()

	rejected := make(chan struct{}, 1)

	held, release := context.WithCancel(t.Context())
	defer release()

	ib := db.New(t, partitioned, consumer, inbox.WithHooks(inbox.Hooks{Retried: func(context.Context, inbox.Event, error) {
		if retries++; retries == retry {
			rejected <- struct{}{}

			<-held.Done()
		}
	}}))
	period := today().Add(3 * day)
	s, event := storeOf(t, db.DB, db), eventAt(period)

	require.OK(t, postgres.Engine{}.MakePartitions(t.Context(), func(ctx context.Context, _ store.Limits, step func(tx *store.Tx) error) error {
		if steps++; steps != attachStep {
			return s.Write(ctx, step)
		}

		sending.Go(func() { send(ib, event) })
		require.Await(t, "the rejected claims", rejected)

		return s.Write(ctx, func(tx *store.Tx) error {
			require.OK(t, step(tx))
			release()
			require.Eventually(t, "the claim waits", func() bool {
				return db.Int(t, "SELECT count(*) FROM pg_locks WHERE relation = $1::regclass AND NOT granted", db.Table("inbox_p_default")) > 0
			})

			return nil
		})
	}, dropFrom(t, db, period)))

	sending.Wait()
	db.RequireOnce(t, event)
	require.Equal(t, "events in the new partition", in(t, db, hour(period)), 1)
}
