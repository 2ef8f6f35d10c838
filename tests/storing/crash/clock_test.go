package crash

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/storing/crash/worker"
)

// openSkewed returns a new service on a database whose clock is ahead of the workers' clocks by skew.
func openSkewed(t *testing.T, engine testdb.Engine, skew time.Duration, handler string) *service {
	t.Helper()

	db := *testdb.Open(t, engine)

	pool, err := worker.Open(engine.Driver, db.DSN, skew)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, pool.Close()) })

	db.DB = pool
	s := newService(t, &db, handler)
	s.spec.Skew = skew
	require.Equal(t, "skew", time.Until(s.now(t)).Round(time.Hour), skew)

	return s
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

				s := openSkewed(t, engine, test.skew, "hold")
				s.spec.Lease = lease
				s.store(t, "hold", events)

				owner := s.start(t)
				require.Eventually(t, "all messages are in hands", func() bool { return owner.Told.Count("hold called") == events })

				other := s.start(t)
				began := s.now(t)

				require.Eventually(t, "two leases have passed", func() bool {
					var latest time.Time

					require.OK(t, s.QueryRowContext(t.Context(), `SELECT max(due_at) FROM `+s.Table("inbox_payloads")).Scan(&latest))

					now := s.now(t)
					if left := latest.Sub(now); left > lease || left < -time.Minute {
						t.Fatalf("a lease of %s ends in %s", lease, left)
					}

					return now.Sub(began) > 2*lease
				})
				require.Equal(t, "messages that were taken from their owner", other.Told.Count("hold called"), 0)
				owner.Kill(t)

				require.Eventually(t, "all messages are in other hands", func() bool { return other.Told.Count("hold called") == events })
				other.Send(t, release)
				s.workers.Finish(t, s.DB)
				s.requireOnce(t, "once", events)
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

				const events = 250

				s := openSkewed(t, engine, skew, "once")
				s.spec.Trouble = 100
				s.spec.Seed = newSeed(t)
				began := s.now(t)

				s.store(t, "once", events)
				s.start(t)
				s.workers.Finish(t, s.DB)

				if s.workers.Told.Count("once failed") == 0 {
					t.Error("the worker had nothing to retry")
				}

				ended := s.now(t)

				s.requireOnce(t, "once", events)
				require.Equal(t, "events whose times are by another clock", s.Int(t, `SELECT count(*) FROM `+s.Inbox()+`
					WHERE received_at NOT BETWEEN $1 AND $2 OR processed_at NOT BETWEEN received_at AND $3`, began, ended, ended), 0)
			})
		}
	})
}

// now returns the database's time.
func (s *service) now(t *testing.T) (now time.Time) {
	t.Helper()

	clock := "SELECT clock_timestamp()"
	if s.Engine == testdb.MySQL {
		clock = "SELECT UTC_TIMESTAMP(6)"
	}

	require.OK(t, s.QueryRowContext(t.Context(), clock).Scan(&now))

	return now
}

// store makes the library store new events, without handling them.
func (s *service) store(t *testing.T, consumer string, events int) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	sub, err := s.New(t).Subscriber(consumer, broker)
	require.OK(t, err)

	_, err = sub.Subscribe(context.Background(), "orders")
	require.OK(t, err)

	for _, event := range eventNames(events) {
		require.OK(t, broker.Publish("orders", newMessage(event)))
	}

	require.Eventually(t, "all events are stored", func() bool { return process.Unfinished(t, s.DB) == 2*events })
	require.OK(t, sub.Close())
}
