package partitions_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// ahead is a database whose clock is a year ahead, as that of a new primary may be for a moment.
type ahead struct{ postgres.Engine }

func (a ahead) Clock(ctx context.Context, tx *store.Tx) (store.Time, error) {
	now, err := a.Engine.Clock(ctx, tx)

	return now + store.Time((365 * day).Microseconds()), err
}

func TestADatabaseWhoseClockIsFarAhead(t *testing.T) {
	t.Parallel()
	forOneDriver(t, "forgets no event and discards no dead letter", func(t *testing.T, db *testdb.DB) {
		withOld(t, db)

		ib := db.NewUnmigrated(t, consumer)
		deliverAll(t, ib, db, "untimed", eventAt(time.Now()))
		testdb.Bury(t, ib, "billing", "orders", errors.New("no such customer"), message.NewMessage("dead", nil))

		s := storeOf(t, db.DB, db)
		s.Upkeep = ahead{}

		passed := make(chan error, 10)
		u := upkeepOf(s, retention)
		u.DeadLetterRetention = retention
		u.Purging = func(int64, float64) {}
		u.Upkept = func(_ context.Context, _ string, err error) { passed <- err }

		ctx, stop := context.WithCancel(t.Context())
		ended := running.Go(func() error { return u.Run(ctx) })

		for range 4 { // its duties
			require.OK(t, require.Await(t, "a pass", passed))
		}

		stop()
		require.OK(t, require.Await(t, "the end of Run", ended))
		require.Equal(t, "events", db.Count(t, "inbox"), 5)
		require.Equal(t, "dead letters", len(testdb.Dead(t, ib)), 1)
	})
}
