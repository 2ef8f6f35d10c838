//go:build vitess

package vitess_test

import (
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/poisontopic"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDeadLettersOfAllShardsReachThePoisonTopic(t *testing.T) {
	t.Parallel()

	s := planService(t, shop, "integer")
	s.SetTiming(t, func(d *timing.Durations) { d.Resend = 300 * time.Millisecond })
	s.applyVSchema(t)
	s.createTables(t)

	broker, poison := poisontopic.StartDeclining(t, s.ib)
	send := func(id string) { // the third message has no shard key, and is refused on arrival
		broker.Deliver(t, order(id+" high", highCustomer), order(id+" low", lowCustomer), order(id+" none", ""))
	}
	requireCopies := func(records int, ids ...string) {
		s.awaitOutputs(t, 0)
		require.Equal(t, "copies", slices.Sorted(slices.Values(poison.Sent())), ids)
		require.Eventually(t, "the copies' records are deleted", func() bool { return s.count(t, s.table) == records })
	}
	awaitFailures := func() {
		for shard := range shop.shards { // vtgate may not know the column yet
			db := shop.behind(t, shard)
			require.Eventually(t, "the errors are saved", func() bool {
				return db.Int(t, "SELECT COUNT(*) FROM "+s.table+"_outputs WHERE last_error IS NULL") == 0
			})
		}

		s.requireOutputsOnEachShard(t)
		require.Equal(t, "waiting copies", s.count(t, s.table+"_outputs"), 3)
	}

	send("direct")
	testdb.AwaitDead(t, s.ib, 3)
	requireCopies(3, "direct high", "direct low", "direct none")

	poison.Down.Store(true)
	send("erased")

	letters := testdb.AwaitDead(t, s.ib, 6)

	awaitFailures()

	erased, err := s.ib.Erase(t.Context(), keysOf(letters)...)
	require.OK(t, err)
	require.Equal(t, "erased", erased, 6)
	require.Equal(t, "copies after the erasure", s.count(t, s.table+"_outputs"), 0)

	records := s.count(t, s.table)

	send("resent")
	testdb.AwaitDead(t, s.ib, 3)
	awaitFailures()
	poison.Down.Store(false)
	fixture.StartUpkeep(t, s.ib)
	requireCopies(records+3, "direct high", "direct low", "direct none", "resent high", "resent low", "resent none")
}
