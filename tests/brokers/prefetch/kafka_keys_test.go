package prefetch_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func (tp *topic) publisher(opts ...kafka.ClientOption) *kafka.Publisher {
	tp.Helper()

	pub, err := kafka.NewDurablePublisher(tp.brokers[0], opts...)
	running.CloseLater(tp, pub, err)

	return pub
}

func (tp *topic) loggedSubscriber(
	config wmkafka.SubscriberConfig, opts ...kafka.SubscriberOption,
) (*kafka.Subscriber, *watermill.CaptureLoggerAdapter) {
	tp.Helper()

	logger := watermill.NewCaptureLogger()

	return tp.subscriber(config, append(opts, kafka.WithLogger(logger))...), logger
}

func TestEveryPresetPublisherAcceptsAnOrderingKey(t *testing.T) {
	t.Parallel()

	type keyFunc = func(*message.Message) string

	for broker, connect := range map[string]func(string, keyFunc) (message.Publisher, error){
		"kafka": func(url string, key keyFunc) (message.Publisher, error) {
			return kafka.NewDurablePublisher(url, kafka.WithOrderingKey(key))
		},
		"rabbitmq": func(url string, key keyFunc) (message.Publisher, error) {
			return amqp.NewDurablePublisher(url, amqp.WithOrderingKey(key))
		},
		"nats": func(url string, key keyFunc) (message.Publisher, error) {
			return nats.NewDurablePublisher(url, nats.WithOrderingKey(key))
		},
	} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			p := directPreset(t, broker)
			_, err := connect(p.URL, nil)
			require.ErrorNames(t, err, "WithOrderingKey", "nil")

			pub, err := connect(p.URL, keyOf)
			running.CloseLater(t, pub, err)

			messages, sent := messagesOf(t, p.subscriber(t, "billing"), p.topic), ids("ann", 30)
			clients.Publish(t, pub, p.topic, sent...)

			clients.RequireNext(t, messages, sent...)
		})
	}
}

func TestTheOrderingKeyBecomesTheRecordKey(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 3, nil)
	explicit := message.NewMessage("ann-2", nil)
	explicit.Metadata.Set(kafka.MetadataRecordKey, "shop")

	pub := tp.publisher(kafka.WithOrderingKey(keyOf))
	require.OK(t, pub.Publish(tp.name, message.NewMessage("ann-1", nil), explicit, message.NewMessage("-3", nil)))

	_, messages := sole(t, tp)
	keys := map[string][]byte{}

	for range 3 {
		msg := require.Await(t, "a message", messages)
		keys[msg.UUID], _ = wmkafka.MessageKeyFromCtx(msg.Context())
		msg.Ack()
	}

	require.Equal(t, "record keys", keys, map[string][]byte{"ann-1": []byte("ann"), "ann-2": []byte("shop"), "-3": nil})
}

func TestAKeyOnTwoPartitionsIsLoggedOnce(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		opts      []kafka.SubscriberOption
		recordKey func(prefix string) string
	}{
		"an ordering key": {[]kafka.SubscriberOption{kafka.WithOrderingKey(keyOf)}, func(string) string { return "" }},
		"a record key":    {nil, func(prefix string) string { return prefix }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			tp := sharedTopic(t, 2, nil)
			sub, logger := tp.loggedSubscriber(tp.config(), tc.opts...)
			messages := messagesOf(t, sub, tp.name)
			deliver := func(partition int32, prefixes ...string) {
				for _, prefix := range prefixes {
					tp.send([]*sarama.ProducerMessage{tp.record(partition, tc.recordKey(prefix), prefix+"-1")})
					require.Await(t, "a message", messages).Ack()
				}
			}

			deliver(0, "alice", "alice", "")
			deliver(1, "robert", "robert", "")
			require.Equal(t, "errors while each key has one partition", len(logger.Captured()[watermill.ErrorLogLevel]), 0)

			deliver(1, "alice")
			deliver(0, "alice", "robert")

			logged := logger.Captured()[watermill.ErrorLogLevel]
			require.Equal(t, "errors", len(logged), 1)
			require.Equal(t, "the log names the fix", fixture.Matches(logged[0], "WithOrderingKey"), true)
			require.Equal(t, "the log names copied metadata", fixture.Matches(logged[0], kafka.MetadataRecordKey), true)
			require.Equal(t, "the log has the key", strings.Contains(fmt.Sprint(logger.Captured()), "alice"), false)
		})
	}
}
