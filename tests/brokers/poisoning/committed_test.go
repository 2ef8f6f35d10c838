// Package poisoning_test checks on real servers and clients that the README's service poisons only failures.
package poisoning_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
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

	if !servers.Included(t, "rabbitmq") {
		return
	}

	preset, topic := clients.PresetOf(t, "rabbitmq"), clients.NewName()

	fixture.RequireOutputsSurvive(t, preset.Publisher(t), topic, func() func() []*message.Message {
		return running.Collect(t, preset.Subscriber(t, "mailing"), topic)
	})
}

func TestAnOutageOfRedisPoisonsNothing(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "redis") {
		return
	}

	addr, topic := servers.Addr(t, "redis"), "receipts-"+watermill.NewShortUUID()

	line, err := wire.New(addr)
	running.CloseLater(t, line, err)

	pub := clients.RedisPublisher(t, line.Addr())

	plugIn := line.Unplug()

	fixture.RequireOutputsSurvive(t, pub, topic, func() func() []*message.Message {
		plugIn()

		sub := clients.RedisSubscriber(t, addr, redisstream.SubscriberConfig{ConsumerGroup: "mailing"})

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

		events := fixture.NewPublisher(t, s.Inbox, "events", broker)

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
