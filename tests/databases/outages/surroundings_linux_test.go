//go:build linux && !sharedservers

package outages_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// magistrala 3556
func TestIdleSubscribersCostNextToNothing(t *testing.T) {
	t.Parallel()

	server := startPostgres(t)
	db := testdb.OpenOn(t, testdb.PQ, server.Addr())
	db.EffectsTable(t)

	ib := db.New(t)
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)

	for _, consumer := range running.Numbered("e%d", 50) {
		sub, err := ib.Subscriber(consumer, broker)
		require.OK(t, err)

		messages, err := sub.Subscribe(context.Background(), "orders")
		require.OK(t, err)
		t.Cleanup(func() {
			require.OK(t, sub.Close())

			if msg, ok := <-messages; ok {
				t.Errorf("there is a message: %s", msg.UUID)
			}
		})
	}

	transactions := func() int {
		return db.Int(t, "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = current_database()")
	}
	perSecond := func() float64 {
		before, start := transactions(), time.Now()

		require.Eventually(t, "the server counts", func() bool { return time.Since(start) > 3*time.Second })

		return float64(transactions()-before) / time.Since(start).Seconds()
	}

	require.Eventually(t, "it is below ten transactions a second", func() bool { return perSecond() < 10 })
}
