package prefetch_test

import (
	"crypto/tls"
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

			r := sharedRoute(t, broker)
			g, secure := newTLSGate(t, hostOf(r.addr))

			sub, err := r.secureSubscriber(g, secure)
			require.OK(t, err)

			messages := messagesOf(t, sub, r.topic)
			r.publish("secret")
			require.Await(t, "a message", messages).Ack()
			require.Equal(t, "comes through the gate", g.passed(), true)
		})
	}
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

	tp := sharedTopic(t, 1, nil)
	tp.publish(0, "m")

	config := tp.config()
	config.NackResendSleep = pause
	sub := tp.subscriber(config)

	messages := messagesOf(t, sub, tp.name)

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
