package forgetting_test

import (
	"cmp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestARollingDeploymentFromKafkaToABlockingGoChannel(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	for name, subscribe := range map[string]func(t *testing.T, group string) message.Subscriber{
		"the preset": func(t *testing.T, group string) message.Subscriber {
			return clients.PresetOf(t, "kafka").Subscriber(t, group)
		},
		"Watermill's subscriber": func(t *testing.T, group string) message.Subscriber {
			return clients.KafkaSubscriber(t, group, sarama.OffsetOldest)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			topic := clients.NewName()
			db, ids := testdb.OpenWithEffects(t, testdb.Default()), running.Numbered("e%d", 320)
			db.SetDuration(t, "Resend", time.Second)

			clients.Publish(t, clients.PresetOf(t, "kafka").Publisher(t), topic, ids...)

			var billed atomic.Int32

			stopOld := func() {}

			for _, share := range []int32{80, 160, 240, 320} {
				stop := startInstance(t, db, subscribe(t, topic), topic, &billed)

				stopOld()
				stopOld = stop

				require.Eventually(t, "the instance's share", func() bool { return billed.Load() >= share })
			}

			db.AwaitEffects(t, slices.Concat(ids, running.Numbered("paid e%d", len(ids)))...)
		})
	}
}

// startInstance runs a service whose handler billing publishes to its handler shipping.
func startInstance(t *testing.T, db *testdb.DB, orders message.Subscriber, topic string, billed *atomic.Int32) (stop func()) {
	t.Helper()

	s, router := fixture.New(t, db), running.NewRouter(t)
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)

	events := fixture.NewPublisher(t, s.Inbox, "events", channel)

	router.AddPlugin(s.Inbox.Plugin)
	router.AddMiddleware(inbox.FailuresOnly(nil), s.Inbox.Middleware)
	router.AddConsumerHandler("shipping", "paid", channel, func(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) })
	router.AddConsumerHandler("billing", topic, orders, func(msg *message.Message) error {
		billed.Add(1)

		return cmp.Or(s.Write(msg.Context(), msg.UUID), events.Publish("paid", message.NewMessage("paid "+msg.UUID, nil)))
	})

	return running.Run(t, router)
}
