//go:build linux && !sharedservers

package prefetch_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestAMessageQueueThatIsKilledAndStartedAgain(t *testing.T) {
	t.Parallel()

	for _, broker := range []string{"rabbitmq", "nats"} { // for Kafka, see TestABrokerThatIsKilledAndStartedAgain
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			server := process.StartServer(t, broker)

			r := newRoute(t, broker, server.Addr())
			w := newWork(t)
			r.start(w, prefetchOf(32), busy)

			for _, prefix := range append(running.Some("before", "between"), "after") {
				batch := ids(prefix, 300)
				w.expect(batch...)
				r.publish(batch...)
				w.awaitDoneCount(len(w.ids) - 250)

				if prefix != "after" {
					require.OK(t, server.Kill())
					require.OK(t, server.Start(t.Context()))
				}
			}

			w.awaitDone()
			w.requireOnce()
		})
	}
}
