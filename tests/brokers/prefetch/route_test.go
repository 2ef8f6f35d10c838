package prefetch_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// route is a queue on one of the brokers. It has what tests need that are the same for all brokers.
type route struct {
	broker, addr, topic string
	publish             func(ids ...string)
}

// onEach runs a test with each broker, each time with a new queue.
func onEach(t *testing.T, test func(t *testing.T, r *route)) {
	t.Helper()
	on(t, []string{"kafka", "rabbitmq", "nats"}, test)
}

func on(t *testing.T, brokers []string, test func(t *testing.T, r *route)) {
	t.Helper()

	for _, broker := range brokers {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			test(t, sharedRoute(t, broker))
		})
	}
}

func sharedRoute(t testing.TB, broker string) *route {
	t.Helper()

	return newRoute(t, broker, servers.Addr(t, broker))
}

func newRoute(t testing.TB, broker, addr string) *route {
	t.Helper()

	if broker == "kafka" {
		tp := newTopic(t, addr, 1, nil)

		return &route{broker, addr, tp.name, func(ids ...string) { tp.publish(0, ids...) }}
	}

	r := &route{broker: broker, addr: addr, topic: clients.NewName()}

	sub, err := r.subscriber(prefetchOf(1))
	require.OK(t, err)
	require.OK(t, sub.(message.SubscribeInitializer).SubscribeInitialize(r.topic))
	require.OK(t, sub.Close())

	r.publish = func(ids ...string) {
		t.Helper()

		pub, err := r.publisher()
		require.OK(t, err)

		defer func() { require.OK(t, pub.Close()) }()

		for _, id := range ids {
			require.Eventually(t, "a message is published", func() bool { // the broker may have just started
				return pub.Publish(r.topic, message.NewMessage(id, []byte(id))) == nil
			})
		}
	}

	return r
}

// publisher returns a publisher for some messages. Watermill's for RabbitMQ has a data race when it loses its connection.
func (r *route) publisher() (message.Publisher, error) {
	if r.broker == "nats" {
		return wmnats.NewPublisher(wmnats.PublisherConfig{URL: r.addr, NatsOptions: patient}, watermill.NopLogger{})
	}

	config := rabbitMQConfig(r.addr)
	config.Publish.ConfirmDelivery = true
	config.Publish.ChannelPoolSize = 1

	return wmamqp.NewPublisher(config, watermill.NopLogger{})
}

var patient = []natsgo.Option{natsgo.MaxReconnects(-1), natsgo.ReconnectWait(50 * time.Millisecond), natsgo.Timeout(time.Minute)}

func rabbitMQConfig(addr string) wmamqp.Config {
	config := wmamqp.NewDurableQueueConfig(addr)
	config.Connection.Reconnect = &wmamqp.ReconnectConfig{
		BackoffInitialInterval: 50 * time.Millisecond, BackoffMultiplier: 1, BackoffMaxInterval: 50 * time.Millisecond,
	}

	return config
}

func natsConfig(addr string, opts ...natsgo.SubOpt) wmnats.SubscriberConfig {
	return wmnats.SubscriberConfig{
		URL: addr, NatsOptions: patient, QueueGroupPrefix: "billing", CloseTimeout: 3 * time.Second,
		JetStream: wmnats.JetStreamConfig{DurablePrefix: "billing", SubscribeOptions: opts},
	}
}

// options are those that subscribers of all brokers have.
type options struct {
	prefetch  int
	ordered   bool // by the part of the id before "-"
	mortal    bool // its process is killed, and the next one need not wait for long
	unhurried bool // Close leaves the contexts of handlers alone for 10 s, and waits for 30 s
}

func prefetchOf(n int) options { return options{prefetch: n} }

// keyOf returns "ann" for the message "ann-1".
func keyOf(msg *message.Message) string {
	key, _, _ := strings.Cut(msg.UUID, "-")

	return key
}

func (r *route) subscriber(o options) (message.Subscriber, error) {
	switch r.broker {
	case "kafka":
		opts := []kafka.SubscriberOption{kafka.WithPrefetch(o.prefetch)}
		if o.ordered {
			opts = append(opts, kafka.WithOrderingKey(keyOf))
		}

		tp := &topic{name: r.topic, group: "billing-" + r.topic, brokers: []string{r.addr}}

		config := tp.config()
		if o.unhurried {
			config.OverwriteSaramaConfig.Net.ReadTimeout = time.Minute
			config.OverwriteSaramaConfig.Consumer.Group.Rebalance.Timeout = time.Minute
		}

		return kafka.NewSubscriber(config, nil, opts...)
	case "rabbitmq":
		opts := []amqp.SubscriberOption{amqp.WithPrefetch(o.prefetch)}
		if o.ordered {
			opts = append(opts, amqp.WithOrderingKey(keyOf))
		}

		return amqp.NewSubscriber(rabbitMQConfig(r.addr), nil, opts...)
	default:
		opts := []nats.SubscriberOption{nats.WithPrefetch(o.prefetch)}
		if o.ordered {
			opts = append(opts, nats.WithOrderingKey(keyOf))
		}

		ackWait := 15 * time.Second // a busy machine may be late with signals that messages are in progress
		if o.mortal {
			ackWait = 5 * time.Second
		}

		config := natsConfig(r.addr, natsgo.AckWait(ackWait))
		if o.unhurried {
			config.CloseTimeout = 30 * time.Second
		}

		return nats.NewSubscriber(config, nil, opts...)
	}
}

// subscribe returns a subscriber and its channel, for tests that handle messages themselves.
func (r *route) subscribe(t testing.TB, o options) (message.Subscriber, <-chan *message.Message) {
	t.Helper()

	sub, err := r.subscriber(o)
	require.OK(t, err)

	return sub, messagesOf(t, sub, r.topic)
}

// subscribeNATS is subscribe for a configuration of NATS.
func (r *route) subscribeNATS(t testing.TB, config wmnats.SubscriberConfig, opts ...nats.SubscriberOption) (*nats.Subscriber, <-chan *message.Message) {
	t.Helper()

	sub, err := nats.NewSubscriber(config, nil, opts...)
	require.OK(t, err)

	return sub, messagesOf(t, sub, r.topic)
}

// subscribeAMQP is subscribe for a configuration of RabbitMQ.
func (r *route) subscribeAMQP(t testing.TB, config wmamqp.Config, opts ...amqp.SubscriberOption) (*amqp.Subscriber, <-chan *message.Message) {
	t.Helper()

	sub, err := amqp.NewSubscriber(config, nil, opts...)
	require.OK(t, err)

	return sub, messagesOf(t, sub, r.topic)
}

// start starts a service that does the work.
func (r *route) start(w *work, o options, behave func(*message.Message) error) (stop func()) {
	w.Helper()

	sub, err := r.subscriber(o)
	require.OK(w, err)

	return w.start(sub, r.topic, behave)
}
