package prefetch_test

import (
	"context"
	"crypto/tls"
	"net/url"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

func TestTheTLSOfTheConfigurationIsUsed(t *testing.T) {
	t.Parallel()

	for _, broker := range []string{"kafka", "rabbitmq"} { // for NATS, see TestNATSWithTLSAndPermissions: its server needs TLS, too
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			r := newRoute(t, broker, address(t, broker))
			g, secure := newTLSGate(t, r.hostPort(t))

			sub, err := r.secureSubscriber(g, secure)
			require.OK(t, err)
			t.Cleanup(func() { require.OK(t, sub.Close()) })

			messages, err := sub.Subscribe(context.Background(), r.topic)
			require.OK(t, err)
			r.publish("secret")
			require.Await(t, "a message", messages).Ack()
			require.Equal(t, "comes through the gate", g.passed(), true)
		})
	}
}

// hostPort returns the address as host:port.
func (r *route) hostPort(t testing.TB) string {
	t.Helper()

	if r.broker == "kafka" {
		return r.addr
	}

	u, err := url.Parse(r.addr)
	require.OK(t, err)

	return u.Host
}

// secureSubscriber returns a subscriber that connects to the gate with TLS.
func (r *route) secureSubscriber(g *gate, secure *tls.Config) (message.Subscriber, error) {
	if r.broker == "rabbitmq" {
		config := rabbitMQConfig("amqps://guest:guest@" + g.addr() + "/")
		config.Connection.TLSConfig = secure
		config.Connection.AmqpConfig = &amqp091.Config{} // with other settings

		return amqp.NewSubscriber(config, nil)
	}

	tp := &topic{name: r.topic, group: "billing-" + r.topic, brokers: []string{r.addr}}
	config := tp.config()
	config.OverwriteSaramaConfig.Net.TLS.Enable = true
	config.OverwriteSaramaConfig.Net.TLS.Config = secure
	config.OverwriteSaramaConfig.Net.Proxy.Enable = true // because the broker tells clients its own address
	config.OverwriteSaramaConfig.Net.Proxy.Dialer = wire.Dialer(g.addr())

	return kafka.NewSubscriber(config, nil)
}

func TestNackResendSleepKeepsItsMeaning(t *testing.T) {
	t.Parallel()

	const pause = 700 * time.Millisecond

	tp := newTopic(t, address(t, "kafka"), 1, nil)
	tp.publish(0, "m")

	config := tp.config()
	config.NackResendSleep = pause
	sub := tp.subscriber(config)
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	messages, err := sub.Subscribe(context.Background(), tp.name)
	require.OK(t, err)

	msg := require.Await(t, "a message", messages)
	begin := time.Now()

	msg.Nack()
	require.Await(t, "it again", messages).Ack()

	if took := time.Since(begin); took < pause {
		t.Errorf("it came again after %s", took)
	}
}

// securedNATS configures two users, one of whom may not read everything.
const securedNATS = `
tls { cert_file: %q, key_file: %q }
authorization { users: [
	{ user: admin, password: all }
	{ user: billing, password: some, permissions: { publish: { deny: ["$JS.API.CONSUMER.*.secrets.>"] } } }
] }`
