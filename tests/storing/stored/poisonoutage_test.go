package stored_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestQueuedPoisonCopies(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Servers, "do not hold up a shutdown in an outage", func(t *testing.T, db *testdb.DB) {
		remote, line := db.ThroughWire(t)
		remote.SetTiming(t, func(d *timing.Durations) { d.CloseGrace, d.CloseTimeout = time.Hour, time.Hour })
		ib := remote.New(t)

		stalled := make(chan struct{})
		publisher, err := ib.Publisher("poison", running.PublisherFunc(func(string, ...*message.Message) error {
			<-stalled

			return nil
		}))
		require.OK(t, err)

		broker := running.NewBroker()
		sub, err := ib.Subscriber(billing, broker, inbox.WithPoisonQueue(publisher, "poison"))
		require.OK(t, err)

		_, err = sub.Subscribe(t.Context(), orders)
		require.OK(t, err)

		for _, payload := range []string{"a", "b", "c"} { // a message without an id is a dead letter at once
			broker.Deliver(t, message.NewMessage("", []byte(payload)))
		}

		plugIn := line.Unplug()
		close(stalled)

		require.OK(t, closeAsync(t, sub))
		require.Equal(t, "saved copies", db.Count(t, "inbox_outputs"), 3)

		plugIn()
		require.OK(t, publisher.Close())
	})
}
