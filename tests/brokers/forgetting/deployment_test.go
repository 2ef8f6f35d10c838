package forgetting_test

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestARollingDeploymentFromKafkaToABlockingGoChannel(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	for name, subscribe := range map[string]func(addr, group string) (message.Subscriber, error){
		"the preset": func(addr, group string) (message.Subscriber, error) { return kafka.NewDurableSubscriber(addr, group) },
		"Watermill's subscriber": func(addr, group string) (message.Subscriber, error) {
			config := wmkafka.DefaultSaramaSubscriberConfig()
			config.Consumer.Offsets.Initial = sarama.OffsetOldest

			return wmkafka.NewSubscriber(wmkafka.SubscriberConfig{Brokers: []string{addr}, ConsumerGroup: group, OverwriteSaramaConfig: config}, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			addr, topic := servers.Addr(t, "kafka"), "orders_"+strings.ToLower(watermill.NewULID())
			db, ids := testdb.OpenWithEffects(t, testdb.Default()), running.Numbered("e%d", 320)
			db.SetDuration(t, "Resend", time.Second)

			pub, err := kafka.NewDurablePublisher(addr)
			running.CloseLater(t, pub, err)

			for _, id := range ids {
				require.OK(t, pub.Publish(topic, message.NewMessage(id, nil)))
			}

			var billed atomic.Int32

			stopOld := func() {}

			for _, share := range []int32{80, 160, 240, 320} {
				sub, err := subscribe(addr, topic)
				require.OK(t, err)

				stop := startInstance(t, db, sub, topic, &billed)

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

	events, err := s.Inbox.Publisher("events", channel)
	require.OK(t, err)

	router.AddPlugin(s.Inbox.Plugin)
	router.AddMiddleware(inbox.FailuresOnly(nil), s.Inbox.Middleware)
	router.AddConsumerHandler("shipping", "paid", channel, func(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) })
	router.AddConsumerHandler("billing", topic, orders, func(msg *message.Message) error {
		billed.Add(1)

		return cmp.Or(s.Write(msg.Context(), msg.UUID), events.Publish("paid", message.NewMessage("paid "+msg.UUID, nil)))
	})

	return running.Run(t, router)
}
