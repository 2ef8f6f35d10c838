package prefetch_test

import (
	"context"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// preset is one broker's preset, and a topic that does not exist yet.
type preset struct {
	clients.Preset

	topic string
}

// newPreset returns presets that connect through the dialer, which also exercises WithClientConfig.
func newPreset(t *testing.T, broker string, via natsgo.CustomDialer) *preset {
	t.Helper()

	return &preset{clients.Preset{Broker: broker, URL: servers.Addr(t, broker), Dialer: via}, clients.NewName() + ".placed"}
}

func directPreset(t *testing.T, broker string) *preset {
	t.Helper()

	return newPreset(t, broker, &net.Dialer{})
}

// onEachPreset runs a test with each broker. Every connection goes through the gate to the test server, whatever the URL.
func onEachPreset(t *testing.T, test func(t *testing.T, p *preset, g *gate)) {
	t.Helper()

	for _, broker := range []string{"kafka", "rabbitmq", "nats"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			g := newGate(t, hostOf(servers.Addr(t, broker)))
			test(t, newPreset(t, broker, wire.Dialer(g.addr())), g)
		})
	}
}

func hostOf(address string) string {
	if parsed, err := url.Parse(address); err == nil && parsed.Host != "" {
		return parsed.Host
	}

	return address
}

// subscriber adds the topic to the consumer's name, so that parallel tests share no Kafka group.
func (p *preset) subscriber(t *testing.T, consumer string) clients.Subscriber {
	t.Helper()

	return p.Subscriber(t, consumer+"-"+p.topic)
}

// keyedMessages returns messages that Kafka keeps in one partition.
func keyedMessages(ids ...string) []*message.Message {
	messages := make([]*message.Message, len(ids))
	for i, id := range ids {
		messages[i] = message.NewMessage(id, []byte(id))
		messages[i].Metadata.Set(kafka.MetadataRecordKey, "customer")
	}

	return messages
}

func TestPresetConsumersEachGetTheBacklogAndResumeAfterARestart(t *testing.T) {
	t.Parallel()
	onEachPreset(t, func(t *testing.T, p *preset, _ *gate) {
		pub, backlog := p.Publisher(t), ids("m", 70)
		subscribers := []clients.Subscriber{p.subscriber(t, "billing"), p.subscriber(t, "*main.Send mail/v2")}

		for _, sub := range subscribers {
			require.OK(t, sub.SubscribeInitialize(p.topic))
		}

		require.OK(t, pub.Publish(p.topic, keyedMessages(backlog...)...))

		for _, sub := range subscribers {
			clients.RequireNext(t, messagesOf(t, sub, p.topic), backlog...)
			require.OK(t, sub.Close())
		}

		require.OK(t, pub.Publish(p.topic, keyedMessages("later")...))
		clients.RequireNext(t, messagesOf(t, p.subscriber(t, "billing"), p.topic), "later")

		require.OK(t, pub.Close())
		require.ErrorNames(t, pub.Publish(p.topic, keyedMessages("too late")...), "closed")
	})
}

func TestPresetsRefuseTwoHandlersOnOneSubscription(t *testing.T) {
	t.Parallel()
	onEachPreset(t, func(t *testing.T, p *preset, _ *gate) {
		sub := p.subscriber(t, "billing")
		ctx, unsubscribe := context.WithCancel(t.Context())

		first, err := sub.Subscribe(ctx, p.topic)
		require.OK(t, err)

		_, err = sub.Subscribe(ctx, p.topic)
		require.ErrorNames(t, err, "already subscribed", "its own consumer name")

		unsubscribe()
		require.Await(t, "the end of the subscription", first)

		again := messagesOf(t, sub, p.topic)
		require.OK(t, p.Publisher(t).Publish(p.topic, keyedMessages("m")...))
		clients.RequireNext(t, again, "m")
	})
}

// RabbitMQ 4 drops a message after 20 deliveries by default.
func TestPresetsHaveNoDeliveryLimit(t *testing.T) {
	t.Parallel()
	onEachPreset(t, func(t *testing.T, p *preset, _ *gate) {
		messages := messagesOf(t, p.subscriber(t, "billing"), p.topic)
		require.OK(t, p.Publisher(t).Publish(p.topic, keyedMessages("m")...))

		for range 25 {
			require.Await(t, "a delivery", messages).Nack()
		}

		clients.RequireNext(t, messages, "m")
	})
}

func TestPresetsReconnect(t *testing.T) {
	t.Parallel()
	onEachPreset(t, func(t *testing.T, p *preset, g *gate) {
		pub, messages := p.Publisher(t), messagesOf(t, p.subscriber(t, "billing"), p.topic)
		require.OK(t, pub.Publish(p.topic, keyedMessages("before")...))
		clients.RequireNext(t, messages, "before")
		require.Equal(t, "connected through the configured dialer", g.passed(), true)

		g.set(true)
		g.set(false)
		require.Eventually(t, "publishing works again", func() bool { return pub.Publish(p.topic, keyedMessages("after")...) == nil })

		for id := ""; id != "after"; { // the first ack may have been lost
			msg := require.Await(t, "the message after the reconnect", messages)
			id = msg.UUID
			msg.Ack()
		}
	})
}

func TestPresetsNameBadInput(t *testing.T) {
	t.Parallel()
	onEachPreset(t, func(t *testing.T, p *preset, _ *gate) {
		_, err := p.NewSubscriber(" ")
		require.ErrorNames(t, err, "consumer name")

		for _, bad := range []string{"", "amqp://user:secret@127.0.0.1:port/"} {
			broken := p.Preset
			broken.URL = bad

			_, subscriberErr := broken.NewSubscriber("billing")
			_, publisherErr := broken.NewPublisher()

			for _, err := range []error{subscriberErr, publisherErr} {
				require.ErrorNames(t, err, "the URL must have the form")
				require.Equal(t, "the error shows the password", strings.Contains(err.Error(), "secret"), false)
			}
		}

		_, err = p.subscriber(t, "billing").Subscribe(t.Context(), "")
		require.ErrorNames(t, err, "topic")
		require.ErrorNames(t, p.Publisher(t).Publish("", keyedMessages("m")...), "topic")
	})
}

func TestPresetPublishersIgnoreTheOptionsOfSubscribers(t *testing.T) {
	t.Parallel()

	requireConnected := func(pub message.Publisher, err error) {
		t.Helper()
		require.OK(t, err)
		require.OK(t, pub.Close())
	}

	requireConnected(amqp.NewDurablePublisher(servers.Addr(t, "rabbitmq"), amqp.WithPrefetch(1)))
	requireConnected(kafka.NewDurablePublisher(servers.Addr(t, "kafka"), kafka.WithPrefetch(1), kafka.WithReadUncommitted()))
	requireConnected(nats.NewDurablePublisher(servers.Addr(t, "nats"), nats.WithPrefetch(1)))
}

func TestKafkaPresetsCreateTopicsAndWaitForAllReplicas(t *testing.T) {
	t.Parallel()

	p := directPreset(t, "kafka")
	noAutoCreation := kafka.WithClientConfig(func(c *sarama.Config) { c.Metadata.AllowAutoTopicCreation = false })

	pub, err := kafka.NewDurablePublisher("kafka://"+p.URL, noAutoCreation, kafka.WithClientConfig(func(c *sarama.Config) {
		require.Equal(t, "required acks", c.Producer.RequiredAcks, sarama.WaitForAll)
	}))
	running.CloseLater(t, pub, err)
	require.OK(t, pub.Publish(p.topic, message.NewMessage("", nil)))

	msg := require.Await(t, "a record without an id", messagesOf(t, p.subscriber(t, "billing"), p.topic))
	require.Equal(t, "its coordinates name the topic", strings.HasPrefix(kafka.EventID(msg), p.topic+"/"), true)
	msg.Ack()
}
