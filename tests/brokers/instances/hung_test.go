package instances_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// TestAHungInstance checks the table "A hung instance" in docs/brokers.md, and its remedy.
func TestAHungInstance(t *testing.T) {
	t.Parallel()

	const events = 200

	for _, c := range []struct {
		name, broker string
		prefetch     int
		keyed        bool
		least, most  int // events that wait for the hung instance
	}{
		{"holds up its partitions", "kafka", defaultPrefetch, false, events / 10, events * 9 / 10},
		{"holds up its prefetch", "rabbitmq", defaultPrefetch, false, defaultPrefetch, defaultPrefetch},
		{"holds up everything with an ordering key", "rabbitmq", defaultPrefetch, true, events, events},
		{"holds up everything with an ordering key", "nats", defaultPrefetch, true, events, events},
		{"soon holds up everything with a prefetch of 1", "nats", 1, false, events / 2, events},
		{"holds up three messages with a prefetch of 2", "nats", 2, false, 3, 3},
	} {
		t.Run(c.broker+"/"+c.name, func(t *testing.T) {
			t.Parallel()

			g := newGroup(t, c.broker)
			g.preset.Prefetch = c.prefetch
			if c.keyed {
				g.preset.Key = keyOf
			}

			sick := g.start(func(ctx context.Context, msg *message.Message) error {
				if strings.HasPrefix(msg.UUID, "probe") {
					return nil
				}

				return hung(ctx, msg)
			})
			g.probe(sick)

			healthy := g.start(quick)
			if !c.keyed { // otherwise it stands by
				g.probe(healthy)
			}

			g.publish("good", events)
			g.awaitAllBut(c.most)

			waiting := g.published - settledValue(t, &g.handled)
			t.Logf("%d of %d events wait for the hung instance", waiting, events)
			require.Equal(t, "as many events wait as the manual says", waiting >= c.least, true)

			sick.stop()
			g.awaitAllBut(0)
		})
	}
}

// probe publishes events until the instance has handled one.
func (g *group) probe(in *instance) {
	g.t.Helper()

	require.Eventually(g.t, "the instance receives events", func() bool {
		g.publish("probe", 1)
		g.awaitAllBut(0)

		return in.handled.Load() > 0
	})
}

// settledValue returns the counter's value once it has stayed the same for two seconds.
func settledValue(t *testing.T, counter *atomic.Int64) int {
	t.Helper()

	last := counter.Load()
	changed := time.Now()

	require.Eventually(t, "a standstill", func() bool {
		if now := counter.Load(); now != last {
			last = now
			changed = time.Now()
		}

		return time.Since(changed) > 2*time.Second
	})

	return int(last)
}
