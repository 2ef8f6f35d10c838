package start_test

import (
	"context"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmhttp "github.com/ThreeDotsLabs/watermill-http/v2/pkg/http"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/jetstream"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	natsgo "github.com/nats-io/nats.go"

	inboxamqp "github.com/watermill-inbox/inbox/brokers/amqp"
	inboxkafka "github.com/watermill-inbox/inbox/brokers/kafka"
	inboxnats "github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

// same stands for the answers about the bare subscriber.
const same = "the same"

// subscriberKinds has what the inbox concludes from each kind of subscriber, in the words of conclusions.
// tests/brokers/cancellations and tests/brokers/forgetting show on real brokers that the conclusions are true.
var subscriberKinds = map[string]struct {
	server                       string
	connect                      connectFunc
	bare, wrapped, withoutPlugin string
}{
	"unknown":        {"", func(*testing.T) message.Subscriber { return running.NewBroker() }, "", same, ""},
	"GoChannel":      {"", goChannel, "only-copy nack-loses no-broker in-process", same, same},
	"FanOut":         {"", fanOut, "only-copy nack-loses tolerates no-broker", "only-copy nack-loses tolerates", same},
	"watermill-http": {"", webhooks, "tolerates no-broker", "tolerates", "no-broker"},

	"watermill-sql":              {"", onSQL(wmsql.DefaultPostgreSQLSchema{}, wmsql.DefaultPostgreSQLOffsetsAdapter{}), "redelivers", "", ""},
	"watermill-sql with batches": {"", onSQL(wmsql.PostgreSQLQueueSchema{}, wmsql.PostgreSQLQueueOffsetsAdapter{}), "", same, ""},

	"RabbitMQ":        {"rabbitmq", onRabbitMQ(func(*amqp.Config) {}), "redelivers", "", ""},
	"NoRequeueOnNack": {"rabbitmq", onRabbitMQ(func(c *amqp.Config) { c.Consume.NoRequeueOnNack = true }), "only-copy nack-loses tolerates", same, ""},
	"Exclusive":       {"rabbitmq", onRabbitMQ(func(c *amqp.Config) { c.Queue.Exclusive = true }), "only-copy tolerates", same, ""},
	"AutoDelete":      {"rabbitmq", onRabbitMQ(func(c *amqp.Config) { c.Queue.AutoDelete = true }), "tolerates", same, ""},

	"a Kafka group from the oldest offset":  {"", onKafka("billing", sarama.OffsetOldest), "redelivers", "", ""},
	"a Kafka group from the newest offset":  {"", onKafka("billing", sarama.OffsetNewest), "", same, ""},
	"no Kafka group from the oldest offset": {"", onKafka("", sarama.OffsetOldest), "", same, ""},
	"no Kafka group from the newest offset": {"", onKafka("", sarama.OffsetNewest), "tolerates", same, ""},

	"a Redis group":                        {"", onRedis("billing", ""), "redelivers", "", ""},
	"no Redis group":                       {"", onRedis("", ""), "only-copy tolerates", same, ""},
	"no Redis group from the oldest entry": {"", onRedis("", "0"), "", same, ""},

	"core NATS":             {"nats", onNATS(nats.JetStreamConfig{Disabled: true}), "only-copy nack-loses tolerates", same, ""},
	"without ManualAck":     {"nats", onNATS(nats.JetStreamConfig{}), "", same, ""},
	"JetStream":             {"nats", onJetStream(), "redelivers", "", ""},
	"AckAll":                {"nats", onJetStream(natsgo.AckAll()), "", same, ""},
	"AckNone":               {"nats", onJetStream(natsgo.AckNone()), "tolerates", same, ""},
	"OrderedConsumer":       {"nats", onJetStream(natsgo.OrderedConsumer()), "", same, ""},
	"DeliverNew":            {"nats", onJetStream(natsgo.DeliverNew()), "tolerates", same, ""},
	"DeliverLast":           {"nats", onJetStream(natsgo.DeliverLast()), "tolerates", same, ""},
	"MaxDeliver":            {"nats", onJetStream(natsgo.MaxDeliver(5)), "limit-likely limit-set", same, ""},
	"Bind":                  {"nats", onJetStream(natsgo.Bind("orders", "billing")), "redelivers limit-likely", "limit-likely", ""},
	"Bind and DeliverNew":   {"nats", onJetStream(natsgo.Bind("orders", "billing"), natsgo.DeliverNew()), "limit-likely", same, ""},
	"a wrapped option":      {"nats", onJetStream(wrappedOption{natsgo.AckNone()}), "", same, ""},
	"the package jetstream": {"nats", onExistingConsumer, "limit-likely", same, ""},

	// The inbox reads no settings of a preset, which marks each of its messages instead; see poison.IsWatched.
	"the RabbitMQ preset": {"rabbitmq", onRabbitMQPreset, "", same, ""},
	"the Kafka preset":    {"", onKafkaPreset, "", same, ""},
	"the NATS preset":     {"nats", onNATSPreset, "", same, ""},
}

func TestWhetherAMessageComesAgain(t *testing.T) {
	t.Parallel()

	type traced struct{ message.Subscriber }

	for name, kind := range subscriberKinds {
		if kind.server != "" && !servers.Included(t, kind.server) {
			continue
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()

			sub := kind.connect(t)
			orBare := strings.NewReplacer(same, kind.bare).Replace

			require.Equal(t, "bare", conclusions(deliveredBy(t, sub, true)), kind.bare)
			require.Equal(t, "wrapped", conclusions(deliveredBy(t, &traced{sub}, true)), orBare(kind.wrapped))
			require.Equal(t, "beside a second client", conclusions(deliveredBy(t, &withFallback{sub, sub}, true)), "")
			require.Equal(t, "without the plugin", conclusions(deliveredBy(t, sub, false)), orBare(kind.withoutPlugin))
		})
	}
}

// conclusions lists what the inbox knows about the message with this context.
func conclusions(ctx context.Context) string {
	var words []string

	add := func(word string, holds bool) {
		if holds {
			words = append(words, word)
		}
	}

	sub := msgstate.SubscriberOf(ctx)

	add("redelivers", sub.AfterCancellation == msgstate.Yes)
	add("only-copy", msgstate.IsOnlyCopy(ctx))
	add("nack-loses", msgstate.NackMayLose(ctx))
	add("tolerates", sub.AfterRestart >= msgstate.Doubtful && !sub.IsGoChannel)
	add("no-broker", sub.HasNoBroker)
	add("in-process", sub.IsGoChannel)
	add("limit-likely", sub.Limit >= msgstate.LikelyLimit)
	add("limit-set", sub.Limit == msgstate.KnownLimit)

	return strings.Join(words, " ")
}

// namedBroker delivers messages under another subscriber's name.
type namedBroker struct {
	running.Broker

	name string
}

func (b namedBroker) String() string { return b.name }

// deliveredBy returns the context that a router's handler would get from sub.
func deliveredBy(t *testing.T, sub message.Subscriber, hasPlugin bool) (ctx context.Context) {
	t.Helper()

	router, broker, msg := running.NewRouter(t), namedBroker{running.NewBroker(), publish.NameOf(sub)}, message.NewMessage("e1", nil)
	if hasPlugin {
		msgstate.MarkReceived(msgstate.WithSubscriber(t.Context(), inspect.Subscriber(sub)), msg)
	}

	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		ctx = msg.Context()

		return nil
	})
	running.Run(t, router)
	broker.Deliver(t, msg)

	return ctx
}

type connectFunc func(t *testing.T) message.Subscriber

func goChannel(t *testing.T) message.Subscriber { return running.NewPubSub(t) }

func fanOut(t *testing.T) message.Subscriber {
	sub, err := gochannel.NewFanOut(running.NewPubSub(t), watermill.NopLogger{})
	require.OK(t, err)

	return sub
}

func webhooks(t *testing.T) message.Subscriber {
	sub, err := wmhttp.NewSubscriber("127.0.0.1:0", wmhttp.SubscriberConfig{}, watermill.NopLogger{})
	running.CloseLater(t, sub, err)

	return sub
}

func onSQL(schema wmsql.SchemaAdapter, offsets wmsql.OffsetsAdapter) connectFunc {
	return func(t *testing.T) message.Subscriber {
		pool := wmsql.BeginnerFromStdSQL(testdb.Open(t, testdb.SQLite).DB)

		sub, err := wmsql.NewSubscriber(pool, wmsql.SubscriberConfig{SchemaAdapter: schema, OffsetsAdapter: offsets}, nil)
		running.CloseLater(t, sub, err)

		return sub
	}
}

func onRabbitMQ(change func(*amqp.Config)) connectFunc {
	return func(t *testing.T) message.Subscriber {
		config := amqp.NewDurableQueueConfig(servers.Addr(t, "rabbitmq"))
		change(&config)

		return clients.AMQPSubscriber(t, config)
	}
}

// onKafka needs no server, because the subscriber connects only in Subscribe.
func onKafka(group string, initial int64) connectFunc {
	return func(t *testing.T) message.Subscriber {
		client := kafka.DefaultSaramaSubscriberConfig()
		client.Consumer.Offsets.Initial = initial

		sub, err := kafka.NewSubscriber(kafka.SubscriberConfig{Brokers: []string{"unused"}, ConsumerGroup: group, OverwriteSaramaConfig: client}, nil)
		running.CloseLater(t, sub, err)

		return sub
	}
}

// onRedis needs no server either.
func onRedis(group, oldestID string) connectFunc {
	return func(t *testing.T) message.Subscriber {
		return clients.RedisSubscriber(t, "unused", redisstream.SubscriberConfig{ConsumerGroup: group, FanOutOldestId: oldestID})
	}
}

func onNATS(config nats.JetStreamConfig) connectFunc {
	return func(t *testing.T) message.Subscriber { return natsSubscriber(t, config) }
}

func onJetStream(options ...natsgo.SubOpt) connectFunc {
	return onNATS(nats.JetStreamConfig{SubscribeOptions: append(options, natsgo.ManualAck())})
}

func onExistingConsumer(t *testing.T) message.Subscriber {
	conn, _ := clients.NATS(t, servers.Addr(t, "nats"), watermillnats.Patiently...)

	sub, err := jetstream.NewSubscriber(jetstream.SubscriberConfig{
		Conn: conn, ResourceInitializer: jetstream.ExistingConsumer(nil, "billing"), Logger: watermill.NopLogger{},
	})
	require.OK(t, err)

	return sub
}

func onRabbitMQPreset(t *testing.T) message.Subscriber {
	sub, err := inboxamqp.NewDurableSubscriber(servers.Addr(t, "rabbitmq"), "billing")
	running.CloseLater(t, sub, err)

	return sub
}

func onKafkaPreset(t *testing.T) message.Subscriber {
	sub, err := inboxkafka.NewDurableSubscriber("unused:9092", "billing") // connects only in Subscribe
	running.CloseLater(t, sub, err)

	return sub
}

func onNATSPreset(t *testing.T) message.Subscriber {
	sub, err := inboxnats.NewDurableSubscriber(servers.Addr(t, "nats"), "billing")
	running.CloseLater(t, sub, err)

	return sub
}
