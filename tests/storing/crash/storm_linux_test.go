//go:build linux && !sharedservers

package crash

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Four workers with three consumers each handle events while much goes wrong in a short time: handlers fail and panic,
// workers are killed, or suspended for longer than their leases, the database and the broker go down, and a third of
// the events is delivered several times.
func TestEveryEventIsHandledWhateverIsKilled(t *testing.T) {
	t.Parallel()

	// A storm fills two processors. Beside two storms, the tests of other packages run out of patience.
	var oneAtATime sync.Mutex

	forEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, func(t *testing.T, engine testdb.Engine) {
		oneAtATime.Lock()
		t.Cleanup(oneAtATime.Unlock)

		const (
			workers = 4
			lease   = 2 * time.Second
		)

		events, kills, stalls := 2_000, 4, 6
		if running.All() {
			events, kills, stalls = 40_000, 10, 12
		}

		seed := newSeed(t)
		random := rand.New(rand.NewPCG(seed, 1))
		database, broker := startServer(t, engine.Server()), startServer(t, "rabbitmq")
		db := newTables(t, testdb.OpenOn(t, engine, database.Addr()))
		began := time.Now()
		f := startFleet(t, random, workers, db.args("-broker="+broker.Addr(), "-topic=orders", "-handlers="+strings.Join(consumers, ","),
			"-ingest=64", "-concurrency=32", "-lease="+lease.String(), "-trouble=20")...)

		order := plan(random, events)
		publisher := &producer{addr: broker.Addr(), topic: "orders", handled: func() int {
			return min(f.told.of("once called"), f.told.of("same called"), f.told.of("plain called"))
		}}
		published := make(chan error, 1)

		go func() { published <- publisher.run(t.Context(), order) }()

		defer func() {
			if t.Failed() {
				db.logState(t, publisher, events)
			}
		}()

		var mishaps []func()

		add := func(n int, mishap func()) {
			for range n {
				mishaps = append(mishaps, mishap)
			}
		}

		add(kills, func() { f.kill(t) })
		add(stalls, func() { f.stall(t, lease*3/2) })
		add(1, func() { f.restart(t, database, database.Kill) })
		add(1, func() { f.restart(t, database, func() error { return database.Stop(context.Background()) }) })
		add(1, func() { f.restart(t, broker, broker.Kill) })
		random.Shuffle(len(mishaps), func(i, j int) { mishaps[i], mishaps[j] = mishaps[j], mishaps[i] })

		for i, mishap := range mishaps {
			// Each event is handled at least once by each consumer.
			when := (i + 1) * len(consumers) * events * 9 / 10 / len(mishaps)
			await(t, "more events to be handled", func() bool {
				f.requireAlive(t)

				return f.told.of("once called", "same called", "plain called") >= when
			})
			mishap()
		}

		require.OK(t, <-published)
		await(t, "every event to be handled", func() bool {
			f.requireAlive(t)

			return db.unfinished(t) == 0 && db.Int(t, "SELECT count(*) FROM "+db.Inbox()) >= len(consumers)*events
		})

		for _, consumer := range consumers {
			await(t, "every duplicate to be delivered", func() bool {
				n, err := publisher.waiting(consumer)

				return err == nil && n == 0
			})
		}

		f.stop(t)

		seconds := time.Since(began).Seconds()

		t.Logf("%d events published in %d messages, %d more unconfirmed; for each of %d consumers",
			events, publisher.published, publisher.unconfirmed, len(consumers))
		t.Logf("%d workers killed, %d stalled for %s, %d servers restarted; %.1f s", f.kills, f.stalled, lease*3/2, f.restarts, seconds)

		for _, consumer := range consumers {
			t.Logf("%-5s %+v; %6d deliveries, %d nacked, %d duplicates; handler called %d times: %d done, %d failed, %d lost their lease",
				consumer, db.effects(t, consumer), f.told.of(consumer+" delivered"), f.told.of(consumer+" nacked"), f.told.of(consumer+" duplicate"),
				f.told.of(consumer+" called"), f.told.of(consumer+" done"), f.told.of(consumer+" failed"), f.told.of(consumer+" lost"))
		}

		require.Equal(t, "effects in InTx", db.effects(t, "once"), effects{Rows: events, Events: events})
		require.Equal(t, "effects in the middleware's transaction", db.effects(t, "same"), effects{Rows: events, Events: events})
		require.Equal(t, "events with an effect without a transaction", db.effects(t, "plain").Events, events)
		require.Equal(t, "events in the ledger", db.Int(t, "SELECT count(*) FROM "+db.Inbox()+" WHERE processed_at IS NOT NULL"), len(consumers)*events)
		require.Equal(t, "rows in the ledger", db.Int(t, "SELECT count(*) FROM "+db.Inbox()), len(consumers)*events)
		require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 0)
		require.Equal(t, "dead letters", f.told.of("once dead", "same dead", "plain dead"), 0)

		happened := []string{"once duplicate", "same duplicate", "once failed", "same failed", "plain failed"}
		if running.All() { // a short storm may end without a handler whose message was taken over
			happened = append(happened, "once lost")
		}

		for _, expected := range happened {
			if f.told.of(expected) == 0 {
				t.Errorf("nothing of this happened: %s", expected)
			}
		}
	})
}

// logState shows where the events of a failed storm are: in the broker, in the table, or nowhere.
func (db tables) logState(t *testing.T, publisher *producer, events int) {
	t.Helper()

	for _, consumer := range consumers {
		var (
			own         = " FROM " + db.Inbox() + " WHERE consumer = '" + consumer + "'"
			unprocessed = db.Lines(t, "SELECT event_id"+own+" AND processed_at IS NULL")
			recorded    = db.Lines(t, "SELECT event_id"+own)
			missing     []string
		)

		for event := range events {
			if !slices.Contains(recorded, eventName(event)) {
				missing = append(missing, eventName(event))
			}
		}

		waiting, err := publisher.waiting(consumer)
		t.Logf("%s: %d messages wait in the broker (%v); unprocessed: %v; not on record: %v", consumer, waiting, err, unprocessed, missing)
	}

	t.Logf("%d messages are stored", db.Count(t, "inbox_payloads"))
}
