package onfailure_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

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
		msg.Metadata.Set(delay.DelayedForKey, "1s")

		due := time.Now().Add(time.Second)

		running.Publish(t, s.broker, orders, msg)

		var age time.Duration

		require.Eventually(t, "it ages", func() bool {
			stats, err := s.inbox.Stats(t.Context())
			require.OK(t, err)

			age = stats.Consumers[0].OldestUnprocessed

			return age > 0
		})

		if late := time.Since(due); age > late+100*time.Millisecond {
			t.Errorf("its age is %s, but it has been due for only %s", age, late)
		}
	})
}
