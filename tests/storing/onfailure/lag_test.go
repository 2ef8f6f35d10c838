package onfailure_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAgeOfADelayedMessage(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "counts from the end of its delay", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		require.OK(t, s.inbox.Pause(t.Context(), billing))
		s.start(t)

		msg := message.NewMessage("e1", nil)
		msg.Metadata.Set(delay.DelayedForKey, "1h")
		running.Publish(t, s.broker, orders, msg)

		age := func() time.Duration {
			stats, err := s.inbox.Stats(t.Context())
			require.OK(t, err)

			return stats.Consumers[0].OldestUnprocessed
		}

		require.Equal(t, "age during the delay", age(), 0)
		s.passThreeHours(t)
		require.Equal(t, "age after the delay", age().Truncate(time.Hour), 2*time.Hour)
	})
}

// passThreeHours moves the times of all events and messages back.
func (s *station) passThreeHours(t *testing.T) {
	t.Helper()

	hours := map[inbox.Dialect]string{inbox.Postgres: "interval '3 hours'", inbox.MySQL: "INTERVAL 3 HOUR", inbox.SQLite: "10800000"}[s.Engine.Dialect]

	received := "received_at - " + hours
	if s.Engine.Dialect == inbox.SQLite {
		received = "strftime('%Y-%m-%d %H:%M:%f', received_at, '-3 hours')"
	}

	s.Exec(t, "UPDATE "+s.Table("inbox")+" SET received_at = "+received)
	s.Exec(t, "UPDATE "+s.Table("inbox_payloads")+" SET due_at = due_at - "+hours+", not_before = not_before - "+hours)
}

func TestPostponedEvents(t *testing.T) {
	t.Parallel()

	start := func(t *testing.T, s *station) {
		t.Helper()

		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			return nil, inbox.RetryAfter(msg.Context(), time.Hour, errNoCustomer)
		}
		s.start(t)
		s.deliver(t, "e1", "e2")
	}

	forEachMode(t, "are late only if they are postponed again after an hour", func(t *testing.T, s *station) {
		ageAfter := func(runs int) (age time.Duration) {
			require.Eventually(t, "both events wait", func() bool {
				if s.ran("e1")+s.ran("e2") < 2*runs {
					return false
				}

				stats, err := s.inbox.Stats(t.Context())
				require.OK(t, err)

				age = stats.Consumers[0].OldestUnprocessed

				return stats.Consumers[0].Waiting == 2
			})

			return age
		}

		start(t, s)
		require.Equal(t, "age during the first wait", ageAfter(1), 0)
		s.passThreeHours(t)
		require.Equal(t, "age during the second wait", ageAfter(2).Truncate(time.Hour), 2*time.Hour)
	})

	for handler, plain := range map[string]bool{"the middleware": false, "InTx": true} {
		testdb.ForEach(t, []testdb.Engine{testdb.Default()}, "are not failing with "+handler, withStation(func(t *testing.T, s *station) {
			s.plain = plain
			start(t, s)
			require.Eventually(t, "both attempts have ended", func() bool {
				return s.Int(t, "SELECT count(last_error) FROM "+s.Table("inbox_payloads")) == 2
			})

			fixture.StartUpkeep(t, s.inbox)

			var health inbox.Health

			require.Eventually(t, "a heartbeat", func() bool {
				health, _ = s.inbox.Health(t.Context(), 0)

				return len(health.Processes) > 0
			})

			reported := health.Processes[0].Consumers[0]
			require.Equal(t, "attempts without a success", reported.Failed, 2)
			require.Equal(t, "has never failed", reported.LastFailure.IsZero(), true)
			require.Equal(t, "knows of the messages", strings.HasPrefix(health.Consumers[0].Cause, "last message"), true)
		}))
	}
}
