package instances_test

import (
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// The test checks what "A hung instance" in docs/brokers.md says about a small stream.
func TestAHungInstanceOnAStreamWithLimits(t *testing.T) {
	t.Parallel()

	const events = 600

	for name, c := range map[string]struct {
		limits natsgo.StreamConfig
		small  bool
	}{
		"19,999 messages": {natsgo.StreamConfig{MaxMsgs: 19_999}, true},
		"ten minutes":     {natsgo.StreamConfig{MaxAge: 10 * time.Minute}, true},
		"20,000 messages": {natsgo.StreamConfig{MaxMsgs: 20_000}, false},
		"one day":         {natsgo.StreamConfig{MaxAge: 24 * time.Hour}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			g := newNATSGroup(t)
			c.limits.Name = g.topic
			_, err := g.js.AddStream(&c.limits)
			require.OK(t, err)

			sick := g.start(hung)
			g.start(quick)
			g.publish("good", events)

			if c.small {
				handled := settledValue(t, &g.handled)
				requireAtMost(t, "handled events", handled, events-g.consumer().Config.MaxAckPending-1)
			} else {
				g.awaitAllBut(keptWhenHung)
			}

			sick.stop()
			g.awaitAllBut(0)
		})
	}
}
