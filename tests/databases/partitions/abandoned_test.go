package partitions_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The surviving processes have neither WithPartitioning nor an upkeep.
func TestACrashWhilePartitionsAreMade(t *testing.T) {
	t.Parallel()

	for i, step := range []string{"the constraint", "its validation", "the first partition"} {
		forOneDriver(t, "refuses no event after "+step, func(t *testing.T, db *testdb.DB) {
			crashAfter(t, db, i+1)

			ib := db.NewUnmigrated(t, consumer)
			events := []string{eventAt(today().Add(day)), eventAt(today().Add(day)), eventAt(today().Add(2 * day))}

			require.OK(t, running.Concurrently(len(events), func(i int) error { return deliver(ib, db, events[i]) }))
			require.OK(t, duty(t, db.DB, db, 0).KeepPartitions(t.Context()))
			require.Equal(t, "events in the last partition", in(t, db, hour(today().Add(3*day))), 0)
			deliverAll(t, ib, db, events...)
			db.RequireOnce(t, events...)
		})
	}

	forOneDriver(t, "lets a subscriber store events", func(t *testing.T, db *testdb.DB) {
		crashAfter(t, db, 1)

		broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
		stored, _ := fixture.Subscribe(t, db.NewUnmigrated(t), broker)
		require.OK(t, broker.Publish("orders", message.NewMessage(eventAt(today().Add(day)), nil)))
		require.Await(t, "the stored message", stored).Ack()
	})

	forOneDriver(t, "names the remedy to a role that may not alter the table", func(t *testing.T, db *testdb.DB) {
		crashAfter(t, db, 1)

		role := db.Schema + "_service"
		db.Exec(t, fmt.Sprintf(`CREATE ROLE %[1]s BYPASSRLS; GRANT USAGE ON SCHEMA %[2]s TO %[1]s;
			GRANT ALL ON ALL TABLES IN SCHEMA %[2]s TO %[1]s`, role, db.Schema))
		t.Cleanup(func() { db.Exec(t, fmt.Sprintf("DROP OWNED BY %[1]s; DROP ROLE %[1]s", role)) })

		ib := testdb.Reopen(t, db.Engine, db.DSN+"&role="+role, db.Schema).NewUnmigrated(t, consumer)

		event := eventAt(today().Add(day))
		require.ErrorNames(t, deliver(ib, db, event), "ib.Migrate", "owner")
		require.OK(t, db.NewUnmigrated(t, partitioned).Migrate(t.Context()))
		deliverAll(t, ib, db, event)
	})
}

// crashAfter leaves the ledger as a process does that dies after some steps of making the partitions from tomorrow on.
func crashAfter(t *testing.T, db *testdb.DB, steps int) {
	t.Helper()
	db.New(t, partitioned)

	s := storeOf(t, db.DB, db)
	run := func(ctx context.Context, _ store.Limits, step func(tx *store.Tx) error) error {
		if steps == 0 {
			return errors.New("crashed")
		}

		steps--

		return s.Write(ctx, step)
	}

	require.ErrorNames(t, postgres.Engine{}.MakePartitions(t.Context(), run, dropFrom(t, db, today().Add(day))), "crashed")
}
