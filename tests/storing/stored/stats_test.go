package stored_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// mixed has one consumer's events in every state: received1, received2, leased1, waiting1, dead1 and done1.
func mixed(t testing.TB, db *testdb.DB) *process {
	t.Helper()

	p := start(t, db.New(t), retryNever, inbox.WithMaxAttempts(2), inbox.WithConcurrency(1))
	p.store(t, "done1")
	p.requireDispatched(t, "done1")

	p.store(t, "dead1")
	p.next(t).Nack()
	awaitRelease(t, db, "dead1")
	setDue(t, db, "dead1", -time.Second)
	p.die(t, db, "dead1")

	p.store(t, "waiting1")
	p.failNext(t, db, errBroken)
	awaitRelease(t, db, "waiting1")

	p.store(t, "leased1")
	p.next(t)
	p.store(t, "received1", "received2")

	return p
}

func statsOf(t testing.TB, ib *inbox.Inbox) inbox.Stats {
	t.Helper()

	stats, err := ib.Stats(t.Context())
	require.OK(t, err)

	return stats
}

func TestStats(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "count the unfinished events of each consumer by state", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := mixed(t, db)

		sub, b := newSubscriber(t, p.Inbox, "archive", inbox.WithConcurrency(1))
		messages := subscribe(t, sub, orders)
		b.store(t, "a1")

		msg := nextOf(t, messages)
		t.Cleanup(func() { msg.Ack() })

		age := map[inbox.Dialect]string{
			inbox.Postgres: "now() - interval '1 hour'",
			inbox.SQLite:   "strftime('%Y-%m-%d %H:%M:%f', 'now', '-1 hour')",
			inbox.MySQL:    "utc_timestamp(6) - INTERVAL 1 HOUR",
		}[db.Engine.Dialect]

		for _, id := range []string{"waiting1", "dead1", "done1"} {
			db.Exec(t, "UPDATE "+db.Table("inbox")+" SET received_at = "+age+" WHERE event_id = $1", id)
		}

		stats := statsOf(t, p.Inbox)
		require.Equal(t, "number of consumers", len(stats.Consumers), 2)

		for i, within := range []struct{ least, most time.Duration }{{0, time.Minute}, {time.Hour, time.Hour + time.Minute}} {
			if oldest := stats.Consumers[i].OldestUnprocessed; oldest < within.least || oldest > within.most {
				t.Errorf("the oldest of %s is %s old", stats.Consumers[i].Consumer, oldest)
			}

			stats.Consumers[i].OldestUnprocessed = 0
		}

		require.Equal(t, "counts", stats.Consumers, []inbox.ConsumerStats{
			{Consumer: "archive", Leased: 1},
			{Consumer: billing, Received: 2, Leased: 1, Waiting: 1, Dead: 1},
		})
	}))

	testdb.ForEachDialect(t, "know of no consumer when all is done, and of one with dead letters alone no age", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithMaxAttempts(1))
		p.store(t, "e1")
		p.requireDispatched(t, "e1")
		awaitFinished(t, db, "e1")

		require.Equal(t, "number of consumers", len(statsOf(t, p.Inbox).Consumers), 0)

		p.store(t, "e2")
		p.die(t, db, "e2")

		require.Equal(t, "counts", statsOf(t, p.Inbox).Consumers, []inbox.ConsumerStats{{Consumer: billing, Dead: 1}})
	}))

	testdb.ForEachDialect(t, "give no age to a new event that its handler has put off", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		require.ErrorIs(t, inbox.RetryAfter(msg.Context(), 10*time.Minute, errBroken), errBroken)
		msg.Nack()
		awaitRelease(t, db, "e1")

		require.Equal(t, "counts", statsOf(t, p.Inbox).Consumers, []inbox.ConsumerStats{{Consumer: billing, Waiting: 1}})
	}))

	testdb.ForEachDialect(t, "take a lease that has ended for an attempt that waits", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")
		p.next(t)
		p.crash(t, db, "e1")

		stats := statsOf(t, p.Inbox)

		stats.Consumers[0].OldestUnprocessed = 0
		require.Equal(t, "counts", stats.Consumers, []inbox.ConsumerStats{{Consumer: billing, Waiting: 1}})
	}))
}

func TestStale(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are events that are neither processed nor dead, oldest first, with their messages", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := mixed(t, db)

		stale := testdb.Unfinished(t, p)

		var got []string
		for _, e := range stale {
			got = append(got, e.Event.ID+" "+string(e.State))
			require.Equal(t, "payload", string(e.Message.Payload), "payload of "+e.Event.ID)
			require.Equal(t, "topic", e.Topic, orders)
			require.Equal(t, "processed at", e.ProcessedAt, time.Time{})
		}

		require.Equal(t, "stale", got, []string{"waiting1 waiting", "leased1 leased", "received1 received", "received2 received"})
		require.Equal(t, "last error", stale[0].LastError, "broken")
		require.Equal(t, "attempts", stale[0].Attempts, 1)

		if wait := time.Until(stale[0].NextAttemptAt); wait < 29*time.Minute || wait > time.Hour {
			t.Errorf("the next attempt is in %s", wait)
		}

		require.Equal(t, "next attempt of what is leased", stale[1].NextAttemptAt, time.Time{})
	}))

	testdb.ForEachDialect(t, "are not younger than the age", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")

		require.Equal(t, "old", len(testdb.Entries(t, p, inbox.Filter{OlderThan: time.Hour})), 0)
		require.Equal(t, "of any age", len(testdb.Entries(t, p, inbox.Filter{})), 1)
	}))

	testdb.ForEachDialect(t, "of missing tables is ErrNotMigrated, as with Stats", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.NewUnmigrated(t)

		for _, state := range []inbox.State{"", inbox.StateReceived, inbox.StateDead} {
			for _, err := range ib.Entries(t.Context(), inbox.Filter{State: state}) {
				require.ErrorIs(t, err, inbox.ErrNotMigrated)
			}
		}

		_, err := ib.Stats(t.Context())
		require.ErrorIs(t, err, inbox.ErrNotMigrated)
		_, err = ib.Requeue(t.Context(), inbox.Key{})
		require.ErrorIs(t, err, inbox.ErrNotMigrated)
		_, err = ib.Discard(t.Context(), inbox.Key{})
		require.ErrorIs(t, err, inbox.ErrNotMigrated)
	}))
}

func TestStatsOfTables(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "tell of their size, which grows, also by what Once keeps", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t, fixture.Consumer(billing)))
		size := func() int64 {
			if db.Engine.Dialect == inbox.MySQL { // whose figures are older otherwise
				db.Backend(t).Exec(t, "ANALYZE TABLE inbox, inbox_steps")
			}

			stats := statsOf(t, p.Inbox)
			require.Equal(t, "partitions", stats.Partitions, 0)

			return stats.Bytes
		}

		before := size()

		for i := range 300 {
			require.OK(t, returnInMiddleware(p.Inbox, delivery(fmt.Sprint("e", i)), nil))
		}

		after := size()
		if before <= 0 || after < before+20_000 {
			t.Errorf("%d bytes, and %d with 300 events more", before, after)
		}

		p.store(t, "scanned")
		_, err := inbox.Once(p.next(t).Context(), "scan", func(context.Context) ([]byte, error) {
			scan := make([]byte, 1_000_000)
			_, err := rand.Read(scan) // which cannot be compressed

			return scan, err
		})
		require.OK(t, err)

		if kept := size(); kept < after+900_000 {
			t.Errorf("%d bytes, and %d with a result of 1 MB more", after, kept)
		}
	}))
}
