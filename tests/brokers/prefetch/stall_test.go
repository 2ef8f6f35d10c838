package prefetch_test

import (
	"sync/atomic"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestAFailingKeyThatFillsTheWindowIsReportedOnce(t *testing.T) {
	t.Parallel()

	for _, broker := range []string{"kafka", "rabbitmq", "nats"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			p, log, w := directPreset(t, broker), fixture.NewLog(), newWork(t)

			sub := clients.Preset{Broker: broker, URL: p.URL, Key: keyOf, Logger: log}.Subscriber(t, "billing-"+p.topic)
			require.OK(t, sub.SubscribeInitialize(p.topic))

			w.expect(ids("a", 21)...)

			w.expect("b-0")
			require.OK(t, p.Publisher(t).Publish(p.topic, keyedMessages(w.ids...)...))

			var fixed atomic.Bool

			w.start(sub, p.topic, failUntil(&fixed, "a-0"))

			require.Eventually(t, "the warning", func() bool { return log.Count("prefetch-stalled") > 0 })

			runs := w.runsOf("a-0")
			require.Eventually(t, "further failures", func() bool { return w.runsOf("a-0") > runs+1 })
			require.Equal(t, "the other key is done", w.isDone("b-0"), false)

			fixed.Store(true)
			w.awaitDone()
			w.requireOnce()
			log.RequireOneWarning(t, "prefetch-stalled", "AddHandler")
		})
	}
}
