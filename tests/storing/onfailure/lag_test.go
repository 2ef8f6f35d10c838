package onfailure_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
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
