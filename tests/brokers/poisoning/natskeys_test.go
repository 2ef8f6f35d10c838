package poisoning_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmjetstream "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/jetstream"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// invalidKey is no header name. nats.go rejects a message with such a key.
const invalidKey = "shop:region"

type connectFunc func(url string) (message.Publisher, error)

func natsPreset(url string) (message.Publisher, error) { return nats.NewDurablePublisher(url) }

var natsPublishers = map[string]connectFunc{
	"the preset": natsPreset,
	"Watermill on JetStream": func(url string) (message.Publisher, error) {
		return wmnats.NewPublisher(wmnats.PublisherConfig{URL: url}, nil)
	},
	"Watermill on core NATS": func(url string) (message.Publisher, error) {
		return wmnats.NewPublisher(wmnats.PublisherConfig{URL: url, JetStream: wmnats.JetStreamConfig{Disabled: true}}, nil)
	},
	"Watermill's jetstream package": func(url string) (message.Publisher, error) {
		return wmjetstream.NewPublisher(wmjetstream.PublisherConfig{URL: url})
	},
}

// natsTopic is a subject with a stream, and a publisher.
type natsTopic struct {
	name      string
	publisher message.Publisher
	arrived   *natsgo.Subscription
}

func newNATSTopic(t *testing.T, connect connectFunc) *natsTopic {
	t.Helper()

	url, topic := servers.Addr(t, "nats"), &natsTopic{name: "keys-" + watermill.NewShortUUID()}

	_, js := clients.NATS(t, url)

	_, err := js.AddStream(&natsgo.StreamConfig{Name: topic.name})
	require.OK(t, err)

	topic.arrived, err = js.SubscribeSync(topic.name)
	require.OK(t, err)

	topic.publisher, err = connect(url)
	running.CloseLater(t, topic.publisher, err)

	return topic
}

// requireNext checks that the topic's next message has this id, and has lost only the invalid key.
func (n *natsTopic) requireNext(t *testing.T, id string) {
	t.Helper()

	msg, err := n.arrived.NextMsg(require.Patience)
	require.OK(t, err)
	require.Equal(t, "the next message", msg.Header.Get(wmnats.WatermillUUIDHdr), id)
	require.Equal(t, "its invalid key", msg.Header.Get(invalidKey), "")
	require.Equal(t, "its valid key", msg.Header.Get("shop.id"), "7")
}

func withValidKey(id string) *message.Message {
	msg := message.NewMessage(id, nil)
	msg.Metadata.Set("shop.id", "7")

	return msg
}

func withInvalidKey(id string) *message.Message {
	msg := withValidKey(id)
	msg.Metadata.Set(invalidKey, "eu")

	return msg
}

func forEachNATSPublisher(t *testing.T, test func(*testing.T, *natsTopic)) {
	t.Helper()

	for name, connect := range natsPublishers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newNATSTopic(t, connect))
		})
	}
}

func TestAnOutputWithAnInvalidNATSKeyDoesNotStallItsQueue(t *testing.T) {
	t.Parallel()

	forEachNATSPublisher(t, func(t *testing.T, receipts *natsTopic) {
		s, orders := fixture.NewShop(t, testdb.OpenWithEffects(t, testdb.SQLite)), running.NewBroker()

		events := fixture.NewPublisher(t, s.Inbox, "events", receipts.publisher)

		s.Start(t, orders, "orders", func(msg *message.Message) error {
			receipt := msg.CopyWithContext()
			receipt.UUID = "receipt of " + msg.UUID

			return events.Publish(receipts.name, receipt)
		})

		orders.Deliver(t, withInvalidKey("invalid"))
		orders.Deliver(t, withValidKey("valid"))

		require.Eventually(t, "an event is poisoned", func() bool { return len(s.Poisoned()) > 0 })
		require.Equal(t, "poisoned", running.UUIDs(s.Poisoned()), []string{"invalid"})
		receipts.requireNext(t, "receipt of valid")
	})
}

func TestAnOutputWithAnInvalidNATSKeyIsNotRetriedForEver(t *testing.T) {
	t.Parallel()

	forEachNATSPublisher(t, func(t *testing.T, receipts *natsTopic) {
		ib := testdb.Open(t, testdb.SQLite).New(t, inbox.WithLogger(running.Log(t)))
		router, orders := running.NewRouter(t), running.NewBroker()

		_, err := ib.AddHandler(router, "billing", "orders", orders, receipts.name, receipts.publisher,
			func(*message.Message) ([]*message.Message, error) {
				return message.Messages{withInvalidKey("receipt")}, nil
			},
			inbox.WithBackoff(time.Millisecond, 5*time.Millisecond), inbox.WithMaxAttempts(2))
		require.OK(t, err)

		running.Run(t, router)
		orders.DeliverIDs(t, "order")
		testdb.AwaitDead(t, ib, 1)
	})
}

func TestTheNATSPresetTakesAPoisonedMessageWithAnInvalidKey(t *testing.T) {
	t.Parallel()

	poison := newNATSTopic(t, natsPreset)

	poisonQueue, err := middleware.PoisonQueue(poison.publisher, poison.name)
	require.OK(t, err)

	fail := func(*message.Message) ([]*message.Message, error) { return nil, errors.New("a bad event") }
	_, err = inbox.FailuresOnly(poisonQueue)(fail)(withInvalidKey("bad"))
	require.OK(t, err)
	poison.requireNext(t, "bad")
}

func TestADeadLettersCopyWithAnInvalidNATSKeyHoldsUpNoOtherCopy(t *testing.T) {
	t.Parallel()

	for name, connect := range natsPublishers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			poison := newNATSTopic(t, connect)
			ib := testdb.Open(t, testdb.SQLite).New(t, inbox.WithLogger(running.Log(t)))
			router, orders := running.NewRouter(t), running.NewBroker()

			copies := fixture.NewPublisher(t, ib, "poison", poison.publisher)

			_, err := ib.AddConsumerHandler(router, "billing", "orders", orders,
				func(*message.Message) error { return errors.New("a bad event") },
				inbox.WithMaxAttempts(1), inbox.WithPoisonQueue(copies, poison.name))
			require.OK(t, err)

			running.Run(t, router)
			orders.Deliver(t, withInvalidKey("invalid"))
			testdb.AwaitDead(t, ib, 1)
			orders.Deliver(t, withValidKey("valid"))

			if name == "the preset" {
				poison.requireNext(t, "invalid")
			}

			poison.requireNext(t, "valid")
		})
	}
}
