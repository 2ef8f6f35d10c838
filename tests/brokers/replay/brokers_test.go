package replay_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

// start rewinds a topic to its start, in place of a time.
const start = ""

// broker has the clients of one topic.
type broker struct {
	publisher  message.Publisher
	subscriber func(group string) (message.Subscriber, error)
	rewind     func(to string) // only the group "view"
}

// onEveryBroker runs a scenario on each kind of subscriber.
func onEveryBroker(t *testing.T, scenario func(t *testing.T, s *service)) {
	t.Helper()

	onKeyedPresets(t, scenario)
	on(t, "JetStream", "nats", scenario, func(t *testing.T, addr, topic string) broker { return openPreset(t, addr, topic) })
	on(t, "JetStream with Watermill's subscriber", "nats", scenario, openWatermill)
}

// onKeyedPresets runs a scenario on the presets that keep the order of an account's events.
func onKeyedPresets(t *testing.T, scenario func(t *testing.T, s *service)) {
	t.Helper()

	on(t, "Kafka", "kafka", scenario, openKafka)
	on(t, "JetStream with an ordering key", "nats", scenario, func(t *testing.T, addr, topic string) broker {
		return openPreset(t, addr, topic, nats.WithOrderingKey(func(msg *message.Message) string { return "key " + accountOf(msg) }))
	})
}

func on(t *testing.T, name, server string, scenario func(*testing.T, *service), open func(t *testing.T, addr, topic string) broker) {
	t.Helper()

	if !servers.Included(t, "postgres", server) {
		return
	}

	t.Run(name, func(t *testing.T) {
		t.Parallel()

		topic := "orders-" + rand.Text()
		db := testdb.OpenWithEffects(t, testdb.PGX)
		scenario(t, &service{broker: open(t, servers.Addr(t, server), topic), t: t, db: db, topic: topic})
	})
}

func openKafka(t *testing.T, addr, topic string) broker {
	clients.CreateKafkaTopic(t, topic, 2)

	subscriber := func(group string) (message.Subscriber, error) {
		quickRebalance := kafka.WithClientConfig(func(c *sarama.Config) { c.Consumer.Group.Heartbeat.Interval = 200 * time.Millisecond })

		return kafka.NewDurableSubscriber(addr, group+topic, quickRebalance, kafka.WithLogger(running.Log(t)))
	}

	rewind := func(to string) {
		target := "--to-earliest"
		if to != start {
			target = quote(t, "--to-datetime 2027-01-08T08:00:00.000Z", "2027-01-08T08:00:00.000Z", to)
		}

		line := quote(t, "kafka-consumer-groups.sh --bootstrap-server HOST:9092 --group GROUP --topic orders --reset-offsets --to-earliest --execute",
			"HOST:9092", addr, "GROUP", "view"+topic, "orders", topic, "--to-earliest", target)
		tool, err := servers.KafkaConsumerGroups(t.Context(), strings.Fields(line)[1:]...)
		require.OK(t, err)

		output, err := tool.CombinedOutput()
		if err != nil || !strings.Contains(string(output), "NEW-OFFSET") {
			t.Fatalf("%s: %v\n%s", line, err, output)
		}
	}

	return broker{clients.PresetOf(t, "kafka").Publisher(t), subscriber, rewind}
}

func openPreset(t *testing.T, addr, topic string, opts ...nats.SubscriberOption) broker {
	b, _ := openStream(t, addr, topic, "view_"+topic)
	b.subscriber = func(group string) (message.Subscriber, error) {
		return nats.NewDurableSubscriber(addr, group, append(opts, nats.WithLogger(running.Log(t)))...)
	}

	return b
}

// openWatermill creates the durable consumers beforehand, as docs/getting-started.md says.
func openWatermill(t *testing.T, addr, topic string) broker {
	b, js := openStream(t, addr, topic, "view")
	b.subscriber = func(group string) (message.Subscriber, error) {
		if _, err := js.ConsumerInfo(topic, group); err != nil {
			_, err = js.AddConsumer(topic, &natsgo.ConsumerConfig{
				Durable: group, DeliverGroup: group, DeliverSubject: natsgo.NewInbox(), AckPolicy: natsgo.AckExplicitPolicy, FilterSubject: topic,
			})
			require.OK(t, err)
		}

		return watermillnats.NewSubscriber(wmnats.SubscriberConfig{
			URL: addr, QueueGroupPrefix: group,
			JetStream: wmnats.JetStreamConfig{DurablePrefix: group, SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck()}},
		}, running.Log(t))
	}

	return b
}

// openStream returns a broker without a subscriber. Its rewind makes the same requests as the page's commands.
func openStream(t *testing.T, addr, topic, durable string) (broker, natsgo.JetStreamContext) {
	_, js := clients.NATS(t, addr)
	_, err := js.AddStream(&natsgo.StreamConfig{Name: topic, Subjects: []string{topic}})
	require.OK(t, err)

	rewind := func(to string) {
		old, err := js.ConsumerInfo(topic, durable)
		require.OK(t, err)

		quote(t, `.config | del(.opt_start_time) | .deliver_policy = "by_start_sequence" | .opt_start_seq = 1`)

		config := old.Config
		config.OptStartTime, config.DeliverPolicy, config.OptStartSeq = nil, natsgo.DeliverByStartSequencePolicy, 1

		if to != start {
			config.OptStartSeq = firstSequence(t, js, topic, to)
		}

		require.OK(t, js.DeleteConsumer(topic, durable))
		_, err = js.AddConsumer(topic, &config)
		require.OK(t, err)
	}

	return broker{publisher: clients.PresetOf(t, "nats").Publisher(t), rewind: rewind}, js
}

// firstSequence does what `nats subscribe --since` does.
func firstSequence(t *testing.T, js natsgo.JetStreamContext, topic, since string) uint64 {
	at, err := time.Parse(time.RFC3339, since)
	require.OK(t, err)
	sub, err := js.SubscribeSync(topic, natsgo.StartTime(at), natsgo.HeadersOnly())
	require.OK(t, err)
	first, err := sub.NextMsg(require.Patience)
	require.OK(t, err)
	meta, err := first.Metadata()
	require.OK(t, err)
	require.OK(t, sub.Unsubscribe())

	return meta.Sequence.Stream
}
