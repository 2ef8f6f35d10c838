package prefetch_test

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

type initializingSubscriber interface {
	message.Subscriber
	message.SubscribeInitializer
}

// preset is one broker's pair of preset constructors, and a topic that does not exist yet.
type preset struct {
	url, topic    string
	newSubscriber func(url, consumer string) (initializingSubscriber, error)
	newPublisher  func(url string) (message.Publisher, error)
}

// newPreset returns presets that connect through the dialer, which also exercises WithClientConfig.
func newPreset(t *testing.T, broker string, via natsgo.CustomDialer) *preset {
	t.Helper()

	p := &preset{url: address(t, broker), topic: fmt.Sprintf("orders-%d-%d.placed", time.Now().UnixNano(), topics.Add(1))}

	switch broker {
	case "kafka":
		client := kafka.WithClientConfig(func(c *sarama.Config) { c.Net.Proxy.Enable, c.Net.Proxy.Dialer = true, via })
		p.newPublisher = func(url string) (message.Publisher, error) { return kafka.NewDurablePublisher(url, client) }
		p.newSubscriber = func(url, name string) (initializingSubscriber, error) {
			return kafka.NewDurableSubscriber(url, name, client)
		}
	case "rabbitmq":
		client := amqp.WithClientConfig(func(c *amqp091.Config) { c.Dial = via.Dial })
		p.newPublisher = func(url string) (message.Publisher, error) { return amqp.NewDurablePublisher(url, client) }
		p.newSubscriber = func(url, name string) (initializingSubscriber, error) {
			return amqp.NewDurableSubscriber(url, name, client)
		}
	default:
		client := nats.WithClientConfig(func(o *natsgo.Options) { o.CustomDialer, o.Timeout = via, time.Minute })
		p.newPublisher = func(url string) (message.Publisher, error) { return nats.NewDurablePublisher(url, client) }
		p.newSubscriber = func(url, name string) (initializingSubscriber, error) {
			return nats.NewDurableSubscriber(url, name, client)
		}
	}

	return p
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

			g := newGate(t, hostOf(address(t, broker)))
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
func (p *preset) subscriber(t *testing.T, consumer string) initializingSubscriber {
	t.Helper()

	sub, err := p.newSubscriber(p.url, consumer+"-"+p.topic)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	return sub
}

func (p *preset) publisher(t *testing.T) message.Publisher {
	t.Helper()

	pub, err := p.newPublisher(p.url)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, pub.Close()) })

	return pub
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
		pub, backlog := p.publisher(t), ids("m", 70)
		subscribers := []initializingSubscriber{p.subscriber(t, "billing"), p.subscriber(t, "*main.Send mail/v2")}

		for _, sub := range subscribers {
			require.OK(t, sub.SubscribeInitialize(p.topic))
		}

		require.OK(t, pub.Publish(p.topic, keyedMessages(backlog...)...))

		for _, sub := range subscribers {
			requireInOrder(t, messagesOf(t, sub, p.topic), backlog)
			require.OK(t, sub.Close())
		}

		require.OK(t, pub.Publish(p.topic, keyedMessages("later")...))
		requireInOrder(t, messagesOf(t, p.subscriber(t, "billing"), p.topic), []string{"later"})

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
		require.OK(t, p.publisher(t).Publish(p.topic, keyedMessages("m")...))
		requireInOrder(t, again, []string{"m"})
	})
}

// RabbitMQ 4 drops a message after 20 deliveries by default.
func TestPresetsHaveNoDeliveryLimit(t *testing.T) {
	t.Parallel()
	onEachPreset(t, func(t *testing.T, p *preset, _ *gate) {
		messages := messagesOf(t, p.subscriber(t, "billing"), p.topic)
		require.OK(t, p.publisher(t).Publish(p.topic, keyedMessages("m")...))

		for range 25 {
			require.Await(t, "a delivery", messages).Nack()
		}

		requireInOrder(t, messages, []string{"m"})
	})
}

func TestPresetsReconnect(t *testing.T) {
	t.Parallel()
	onEachPreset(t, func(t *testing.T, p *preset, g *gate) {
		pub, messages := p.publisher(t), messagesOf(t, p.subscriber(t, "billing"), p.topic)
		require.OK(t, pub.Publish(p.topic, keyedMessages("before")...))
		requireInOrder(t, messages, []string{"before"})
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
		_, err := p.newSubscriber(p.url, " ")
		require.ErrorNames(t, err, "consumer name")

		for _, bad := range []string{"", "amqp://user:secret@127.0.0.1:port/"} {
			_, subscriberErr := p.newSubscriber(bad, "billing")
			_, publisherErr := p.newPublisher(bad)

			for _, err := range []error{subscriberErr, publisherErr} {
				require.ErrorNames(t, err, "the URL must have the form")
				require.Equal(t, "the error shows the password", strings.Contains(err.Error(), "secret"), false)
			}
		}

		_, err = p.subscriber(t, "billing").Subscribe(t.Context(), "")
		require.ErrorNames(t, err, "topic")
		require.ErrorNames(t, p.publisher(t).Publish("", keyedMessages("m")...), "topic")
	})
}

func TestPresetPublishersIgnoreTheOptionsOfSubscribers(t *testing.T) {
	t.Parallel()

	requireConnected := func(pub message.Publisher, err error) {
		t.Helper()
		require.OK(t, err)
		require.OK(t, pub.Close())
	}

	requireConnected(amqp.NewDurablePublisher(address(t, "rabbitmq"), amqp.WithPrefetch(1)))
	requireConnected(kafka.NewDurablePublisher(address(t, "kafka"), kafka.WithPrefetch(1), kafka.WithReadUncommitted()))
	requireConnected(nats.NewDurablePublisher(address(t, "nats"), nats.WithPrefetch(1)))
}

func TestKafkaPresetsCreateTopicsAndWaitForAllReplicas(t *testing.T) {
	t.Parallel()

	p := directPreset(t, "kafka")
	noAutoCreation := kafka.WithClientConfig(func(c *sarama.Config) { c.Metadata.AllowAutoTopicCreation = false })

	pub, err := kafka.NewDurablePublisher("kafka://"+p.url, noAutoCreation, kafka.WithClientConfig(func(c *sarama.Config) {
		require.Equal(t, "required acks", c.Producer.RequiredAcks, sarama.WaitForAll)
	}))
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, pub.Close()) })
	require.OK(t, pub.Publish(p.topic, message.NewMessage("", nil)))

	msg := require.Await(t, "a record without an id", messagesOf(t, p.subscriber(t, "billing"), p.topic))
	require.Equal(t, "its coordinates name the topic", strings.HasPrefix(kafka.EventID(msg), p.topic+"/"), true)
	msg.Ack()
}
