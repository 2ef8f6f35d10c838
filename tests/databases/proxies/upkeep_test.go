//go:build linux && !sharedservers

package proxies_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// The lease for the upkeep must hold, although each transaction may use another connection, and share a session with
// other clients.
func TestUpkeepThroughPgBouncer(t *testing.T) {
	t.Parallel()

	for _, way := range unprepared {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()

			var runs, working, most atomic.Int32

			db := openThrough(t, startProxy(t), way.engine, way.settings)

			opts := []inbox.Option{
				inbox.WithoutPreparedStatements(), inbox.WithRetention(time.Hour),
				inbox.WithArchive(func(context.Context, []inbox.Entry) error {
					most.Store(max(most.Load(), working.Add(1)))
					defer working.Add(-1)

					return db.PingContext(t.Context()) // takes a while
				}),
			}
			ib := newInbox(t, db, opts...)

			require.OK(t, deliverTogether(ib, charge(db, &runs), running.Numbered("old-%d", 20), 1))
			db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = processed_at - interval '2 hours'")

			for range 3 {
				fixture.StartUpkeep(t, newInbox(t, db, opts...))
			}

			require.Eventually(t, "old rows are gone", func() bool {
				return db.Count(t, "inbox") == 0
			})
			require.Equal(t, "leaders at once", most.Load(), 1)

			// Settings of the upkeep's transactions must not stay on the connection for the next client.
			for range 8 {
				require.Equal(t, "lock_timeout", db.Lines(t, "SHOW lock_timeout"), []string{"0"})
			}
		})
	}
}
