package crash

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/storing/crash/worker"
)

// openSkewed returns new tables in a database whose clock is ahead of the workers' clocks by skew.
func openSkewed(t *testing.T, engine testdb.Engine, skew time.Duration) tables {
	t.Helper()

	db := *testdb.Open(t, engine)

	pool, err := worker.Open(engine.Driver, db.DSN, skew)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, pool.Close()) })

	db.DB = pool
	skewed := newTables(t, &db)
	require.Equal(t, "skew", time.Until(skewed.now(t)).Round(time.Hour), skew)

	return skewed
}

// Leases only depend on the database's clock: whatever the workers' clocks say, no other worker takes a message before
// its lease has ended, and any worker can take it afterwards.
func TestLeasesLastAsLongBetweenClocksAnHourApart(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		skew   time.Duration
		engine testdb.Engine
	}{
		"taken over from ahead":  {-time.Hour, testdb.PQ},
		"taken over from behind": {time.Hour, testdb.MySQL},
	} {
		if !servers.Included(t, test.engine.Server()) {
			continue
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forEach(t, []testdb.Engine{test.engine}, func(t *testing.T, engine testdb.Engine) {
				const (
					events = 10
					lease  = 5 * time.Second
				)

				db := openSkewed(t, engine, test.skew)
				args := db.args("-topic=orders", "-handlers=hold", "-lease="+lease.String(), "-skew="+test.skew.String())

				store(t, db, "hold", events)

				owner := start(t, newTally(), args...)
				require.Eventually(t, "all messages are in hands", func() bool { return owner.told.of("hold called") == events })

				other := start(t, newTally(), args...)
				began := db.now(t)

				require.Eventually(t, "two leases have passed", func() bool {
					var latest time.Time

					require.OK(t, db.QueryRowContext(t.Context(), `SELECT max(due_at) FROM `+db.Table("inbox_payloads")).Scan(&latest))

					now := db.now(t)
					if left := latest.Sub(now); left > lease || left < -time.Minute {
						t.Fatalf("a lease of %s ends in %s", lease, left)
					}

					return now.Sub(began) > 2*lease
				})
				require.Equal(t, "messages that were taken from their owner", other.told.of("hold called"), 0)
				owner.kill()

				require.Eventually(t, "all messages are in other hands", func() bool { return other.told.of("hold called") == events })
				other.release(t)
				require.Eventually(t, "all messages are finished", func() bool { return db.unfinished(t) == 0 })
				other.stop(t)
				require.Equal(t, "effects", db.effects(t, "once"), effects{Rows: events, Events: events})
			})
		})
	}
}

// Retries and the ledger use the database's clock, too.
func TestEveryEventIsHandledOnceByClocksAnHourApart(t *testing.T) {
	t.Parallel()
	forEach(t, []testdb.Engine{testdb.PQ}, func(t *testing.T, engine testdb.Engine) {
		for _, skew := range []time.Duration{time.Hour, -time.Hour} {
			t.Run(skew.String(), func(t *testing.T) {
				t.Parallel()
				requireHandledOnce(t, openSkewed(t, engine, skew), skew)
			})
		}
	})
}

func requireHandledOnce(t *testing.T, db tables, skew time.Duration) {
	t.Helper()

	const events = 250

	began := db.now(t)

	store(t, db, "once", events)

	w := start(t, newTally(), db.args("-topic=orders", "-handlers=once", "-trouble=100", "-skew="+skew.String(), fmt.Sprintf("-seed=%d", newSeed(t)))...)

	await(t, "all messages to be finished", func() bool { return db.unfinished(t) == 0 })
	w.stop(t)

	if w.told.of("once failed") == 0 {
		t.Error("the worker had nothing to retry")
	}

	ended := db.now(t)

	require.Equal(t, "effects", db.effects(t, "once"), effects{Rows: events, Events: events})
	require.Equal(t, "events whose times are by another clock", db.Int(t, `SELECT count(*) FROM `+db.Inbox()+`
		WHERE received_at NOT BETWEEN $1 AND $2 OR processed_at NOT BETWEEN received_at AND $3`, began, ended, ended), 0)
}

// now returns the database's time.
func (db tables) now(t *testing.T) (now time.Time) {
	t.Helper()

	clock := "SELECT clock_timestamp()"
	if db.Engine == testdb.MySQL {
		clock = "SELECT UTC_TIMESTAMP(6)"
	}

	require.OK(t, db.QueryRowContext(t.Context(), clock).Scan(&now))

	return now
}

// store makes the library store new events, without handling them.
func store(t *testing.T, db tables, consumer string, events int) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	sub, err := db.New(t).Subscriber(consumer, broker)
	require.OK(t, err)

	_, err = sub.Subscribe(context.Background(), "orders")
	require.OK(t, err)

	for n := range events {
		require.OK(t, broker.Publish("orders", newMessage(eventName(n))))
	}

	require.Eventually(t, "all events are stored", func() bool { return db.unfinished(t) == 2*events })
	require.OK(t, sub.Close())
}
