package prefetch_test

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func (p *preset) keyedSubscriber(broker string, logger watermill.LoggerAdapter) (initializingSubscriber, error) {
	switch name := "billing-" + p.topic; broker {
	case "kafka":
		return kafka.NewDurableSubscriber(p.url, name, kafka.WithOrderingKey(keyOf), kafka.WithLogger(logger))
	case "rabbitmq":
		return amqp.NewDurableSubscriber(p.url, name, amqp.WithOrderingKey(keyOf), amqp.WithLogger(logger))
	default:
		return nats.NewDurableSubscriber(p.url, name, nats.WithOrderingKey(keyOf), nats.WithLogger(logger))
	}
}

func TestAFailingKeyThatFillsTheWindowIsReportedOnce(t *testing.T) {
	t.Parallel()

	for _, broker := range []string{"kafka", "rabbitmq", "nats"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			p, log, w := directPreset(t, broker), fixture.NewLog(), newWork(t)

			sub, err := p.keyedSubscriber(broker, log)
			require.OK(t, err)
			require.OK(t, sub.SubscribeInitialize(p.topic))

			for i := range 21 {
				w.expect(fmt.Sprintf("a-%d", i))
			}

			w.expect("b-0")
			require.OK(t, p.publisher(t).Publish(p.topic, keyedMessages(w.ids...)...))

			var fixed atomic.Bool

			w.start(sub, p.topic, func(msg *message.Message) error {
				if msg.UUID == "a-0" && !fixed.Load() {
					return errFails
				}

				return nil
			})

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
