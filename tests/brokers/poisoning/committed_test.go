// Package poisoning_test checks on real servers and clients that the README's service poisons only failures.
package poisoning_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

func TestMain(m *testing.M) {
	running.SetParallel(8) // the cases mostly wait for deadlines
	m.Run()
}

func TestAnOutputWithoutAQueuePoisonsNothing(t *testing.T) {
	t.Parallel()

	url, topic := servers.Addr(t, "rabbitmq"), "receipts-"+watermill.NewShortUUID()

	pub, err := amqp.NewDurablePublisher(url)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, pub.Close()) })

	fixture.RequireOutputsSurvive(t, pub, topic, func() func() []*message.Message {
		sub, err := amqp.NewDurableSubscriber(url, "mailing")
		require.OK(t, err)
		t.Cleanup(func() { require.OK(t, sub.Close()) })

		return running.Collect(t, sub, topic)
	})
}

func TestAnOutageOfRedisPoisonsNothing(t *testing.T) {
	t.Parallel()

	addr, topic := servers.Addr(t, "redis"), "receipts-"+watermill.NewShortUUID()

	line, err := wire.New(addr)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, line.Close()) })

	pub, err := redisstream.NewPublisher(redisstream.PublisherConfig{Client: redis.NewClient(&redis.Options{Addr: line.Addr()})}, nil)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, pub.Close()) })

	plugIn := line.Unplug()

	fixture.RequireOutputsSurvive(t, pub, topic, func() func() []*message.Message {
		plugIn()

		sub, err := redisstream.NewSubscriber(redisstream.SubscriberConfig{
			Client: redis.NewClient(&redis.Options{Addr: addr}), ConsumerGroup: "mailing",
		}, nil)
		require.OK(t, err)
		t.Cleanup(func() { require.OK(t, sub.Close()) })

		return running.Collect(t, sub, topic)
	})
}

// fixture.ErrBrokerDown stands in for the errors of the clouds' clients, which the inbox does not know.
func TestAnUnknownPublisherErrorIsReportedInsteadOfPoisoned(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "and the output goes out later", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Resend", 300*time.Millisecond)

		s, broker, orders := fixture.NewShop(t, db), new(fixture.Invoicing), running.NewPubSub(t)
		broker.Down.Store(true)

		events, err := s.Inbox.Publisher("events", broker)
		require.OK(t, err)

		s.Start(t, orders, "orders", func(msg *message.Message) error {
			return events.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
		})
		running.Publish(t, orders, "orders", message.NewMessage("order", nil))

		require.Equal(t, "poisoned", len(s.Poisoned()), 0)
		require.Eventually(t, "the event is listed", func() bool { return len(testdb.Entries(t, s.Inbox, inbox.Filter{Unpublished: true})) == 1 })
		require.Eventually(t, "the log names the cause", func() bool { return s.Log.Count(fixture.ErrBrokerDown.Error()) > 0 })

		broker.Down.Store(false)
		require.Eventually(t, "the output has gone out", func() bool { return len(broker.Sent()) > 0 })
	})
}
