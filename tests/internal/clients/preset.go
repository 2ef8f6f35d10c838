package clients

import (
	"context"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// Preset is for tests that run on several brokers. It has the options that all presets have; a zero value leaves its option out.
type Preset struct {
	Broker, URL string // Broker is "kafka", "rabbitmq" or "nats"

	Prefetch int
	Key      func(*message.Message) string // the ordering key; of the publishers, only Kafka's needs it
	Logger   watermill.LoggerAdapter
	Dialer   natsgo.CustomDialer
}

// Subscriber is the subscriber of any preset.
type Subscriber interface {
	message.Subscriber
	message.SubscribeInitializer
	Ready(ctx context.Context) error
}

// PresetOf returns the preset of a shared broker, without options.
func PresetOf(t testing.TB, broker string) Preset {
	t.Helper()

	return Preset{Broker: broker, URL: servers.Addr(t, broker)}
}

// NewSubscriber calls the broker's NewDurableSubscriber.
func (p Preset) NewSubscriber(consumer string) (Subscriber, error) {
	switch p.Broker {
	case "kafka":
		opts := subscriberOptions(p, kafka.WithPrefetch, kafka.WithOrderingKey, kafka.WithLogger)

		return kafka.NewDurableSubscriber(p.URL, consumer, append(opts, kafka.WithClientConfig(p.configureKafka))...)
	case "rabbitmq":
		opts := subscriberOptions(p, amqp.WithPrefetch, amqp.WithOrderingKey, amqp.WithLogger)

		return amqp.NewDurableSubscriber(p.URL, consumer, append(opts, amqp.WithClientConfig(p.configureAMQP))...)
	default:
		opts := subscriberOptions(p, nats.WithPrefetch, nats.WithOrderingKey, nats.WithLogger)

		return nats.NewDurableSubscriber(p.URL, consumer, append(opts, nats.WithClientConfig(p.configureNATS))...)
	}
}

// NewPublisher calls the broker's NewDurablePublisher.
func (p Preset) NewPublisher() (message.Publisher, error) {
	switch p.Broker {
	case "kafka":
		opts := []kafka.ClientOption{kafka.WithClientConfig(p.configureKafka)}
		if p.Key != nil {
			opts = append(opts, kafka.WithOrderingKey(p.Key))
		}

		return kafka.NewDurablePublisher(p.URL, opts...)
	case "rabbitmq":
		return amqp.NewDurablePublisher(p.URL, amqp.WithClientConfig(p.configureAMQP))
	default:
		return nats.NewDurablePublisher(p.URL, nats.WithClientConfig(p.configureNATS))
	}
}

// Subscriber is NewSubscriber for a subscriber that must connect.
func (p Preset) Subscriber(t testing.TB, consumer string) Subscriber {
	t.Helper()

	sub, err := p.NewSubscriber(consumer)
	running.CloseLater(t, sub, err)

	return sub
}

// Publisher is NewPublisher for a publisher that must connect.
func (p Preset) Publisher(t testing.TB) message.Publisher {
	t.Helper()

	pub, err := p.NewPublisher()
	running.CloseLater(t, pub, err)

	return pub
}

func subscriberOptions[O any](
	p Preset, withPrefetch func(int) O, withKey func(func(*message.Message) string) O, withLogger func(watermill.LoggerAdapter) O,
) (opts []O) {
	if p.Prefetch > 0 {
		opts = append(opts, withPrefetch(p.Prefetch))
	}

	if p.Key != nil {
		opts = append(opts, withKey(p.Key))
	}

	if p.Logger != nil {
		opts = append(opts, withLogger(p.Logger))
	}

	return opts
}

func (p Preset) configureKafka(c *sarama.Config) {
	if p.Dialer != nil {
		c.Net.Proxy.Enable, c.Net.Proxy.Dialer = true, p.Dialer
	}
}

func (p Preset) configureAMQP(c *amqp091.Config) {
	if p.Dialer != nil {
		c.Dial = p.Dialer.Dial
	}
}

func (p Preset) configureNATS(o *natsgo.Options) {
	o.Timeout = require.Patience // on a busy machine, the client's 2 s can pass before the process runs again

	if p.Dialer != nil {
		o.CustomDialer = p.Dialer
	}
}

// AwaitReady waits until a subscriber is ready.
func AwaitReady(t testing.TB, sub Subscriber) {
	t.Helper()
	require.Eventually(t, "the subscriber is ready", func() bool { return sub.Ready(t.Context()) == nil })
}

// AwaitUnready waits until Ready names the cause.
func AwaitUnready(t testing.TB, sub Subscriber, cause string) {
	t.Helper()
	require.Eventually(t, "Ready names "+cause, func() bool {
		err := sub.Ready(t.Context())

		return err != nil && strings.Contains(err.Error(), cause)
	})
}
