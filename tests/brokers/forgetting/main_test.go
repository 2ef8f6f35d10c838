// Package forgetting_test runs the README's diff on real subscribers that would not deliver a message again, after a nack or after
// a restart.
package forgetting_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

func TestMain(m *testing.M) {
	running.SetParallel(8) // the cases mostly wait
	m.Run()
}

// client connects to a broker.
type client func(t *testing.T) (message.Publisher, message.Subscriber)

func onNATS(jetStream nats.JetStreamConfig, ackWait time.Duration) client {
	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		addr := servers.Addr(t, "nats")

		pub, err := watermillnats.NewPublisher(nats.PublisherConfig{URL: addr, JetStream: jetStream}, nil)
		running.CloseLater(t, pub, err)

		sub, err := nats.NewSubscriber(nats.SubscriberConfig{
			URL: addr, NatsOptions: watermillnats.Patiently, JetStream: jetStream, AckWaitTimeout: ackWait,
		}, nil)
		running.CloseLater(t, sub, err)

		return pub, sub
	}
}

func onJetStream(options ...natsgo.SubOpt) client {
	return onNATS(nats.JetStreamConfig{AutoProvision: true, SubscribeOptions: append(options, natsgo.ManualAck())}, 0)
}

// provision creates a stream and its consumer, as an operator does.
func provision(t *testing.T, stream string, consumer *natsgo.ConsumerConfig) {
	t.Helper()

	_, js := clients.NATS(t, servers.Addr(t, "nats"))

	_, err := js.AddStream(&natsgo.StreamConfig{Name: stream, Subjects: []string{stream}})
	require.OK(t, err)

	_, err = js.AddConsumer(stream, consumer)
	require.OK(t, err)
}

var onCoreNATS = onNATS(nats.JetStreamConfig{Disabled: true}, 0)

func inQueueGroup(t *testing.T) (message.Publisher, message.Subscriber) {
	pub, _ := onCoreNATS(t)

	sub, err := nats.NewSubscriber(nats.SubscriberConfig{
		URL: servers.Addr(t, "nats"), NatsOptions: watermillnats.Patiently, JetStream: nats.JetStreamConfig{Disabled: true}, QueueGroupPrefix: "billing",
	}, nil)
	running.CloseLater(t, sub, err)

	return pub, sub
}

func onRabbitMQ(change func(*amqp.Config)) client {
	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		config := clients.DurableQueue(t)
		change(&config)

		return clients.AMQPPublisher(t, config), clients.AMQPSubscriber(t, config)
	}
}

var withoutRequeue = onRabbitMQ(func(c *amqp.Config) { c.Consume.NoRequeueOnNack = true })

func onRedis(group string) client {
	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		addr := servers.Addr(t, "redis")

		return clients.RedisPublisher(t, addr), clients.RedisSubscriber(t, addr, redisstream.SubscriberConfig{ConsumerGroup: group})
	}
}

func onKafkaGroup(group string, initial int64) client {
	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		return clients.KafkaPublisher(t), clients.KafkaSubscriber(t, group, initial)
	}
}

// traced is a service's own wrapper.
type traced struct {
	message.Subscriber

	name string
}

func wrapped(connect client) client {
	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		pub, sub := connect(t)

		return pub, &traced{sub, "orders"}
	}
}

// probe is the event with which a test finds out that its subscriber is listening.
const probe = "probe"

// service has the README's diff.
type service struct {
	*fixture.Service

	topic  string
	router *message.Router
	pub    message.Publisher
	sub    message.Subscriber

	middlewares []message.HandlerMiddleware // in front of the inbox
}

func newService(t *testing.T, db *testdb.DB, connect client, opts ...inbox.Option) *service {
	t.Helper()

	s := &service{
		Service: fixture.New(t, db, opts...), topic: clients.NewName(), router: running.NewRouter(t),
		middlewares: []message.HandlerMiddleware{inbox.FailuresOnly(nil)},
	}
	s.pub, s.sub = connect(t)

	return s
}

// start returns once the handler gets new messages.
func (s *service) start(t *testing.T, h message.NoPublishHandlerFunc) (stop func()) {
	t.Helper()

	isListening := make(chan struct{}, 1)
	skipProbes := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if msg.UUID != probe {
				return h(msg)
			}

			select {
			case isListening <- struct{}{}:
			default:
			}

			return nil, nil
		}
	}

	s.router.AddMiddleware(skipProbes)
	s.router.AddMiddleware(append(s.middlewares, s.Inbox.Middleware)...)
	s.router.AddPlugin(s.Inbox.Plugin)
	s.router.AddConsumerHandler("billing", s.topic, s.sub, h)

	require.Eventually(t, "the topic exists", func() bool { return s.pub.Publish(s.topic, message.NewMessage(probe, nil)) == nil })

	stop = running.Run(t, s.router)

	require.Eventually(t, "the subscriber is listening", func() bool {
		s.publish(t, probe)

		return len(isListening) > 0
	})

	return stop
}

func (s *service) publish(t *testing.T, ids ...string) {
	t.Helper()

	clients.Publish(t, s.pub, s.topic, ids...)
}

// addPoisonQueue replaces the middlewares, and returns the poison copies so far.
func (s *service) addPoisonQueue(t *testing.T, behind ...message.HandlerMiddleware) (poisoned func() []*message.Message) {
	t.Helper()

	topic := running.NewPubSub(t)
	queue, err := middleware.PoisonQueue(topic, "poison")
	require.OK(t, err)

	s.middlewares = append([]message.HandlerMiddleware{inbox.FailuresOnly(queue)}, behind...)

	return running.Collect(t, topic, "poison")
}
