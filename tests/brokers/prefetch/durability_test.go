package prefetch_test

import (
	"math"
	"testing"

	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// These tests ask the broker what a preset has declared. A wrong setting would otherwise show only after a restart of
// the server, a long pause or a large backlog.

func TestNATSPresetDeclaresFileStorageWithoutLimits(t *testing.T) {
	t.Parallel()

	const unlimited = -1

	p := directPreset(t, "nats")
	require.OK(t, p.subscriber(t, "billing").SubscribeInitialize(p.topic))

	_, js := clients.NATS(t, p.URL)
	name, err := js.StreamNameBySubject(p.topic)
	require.OK(t, err)

	stream, err := js.StreamInfo(name)
	require.OK(t, err)
	require.Equal(t, "Storage", stream.Config.Storage, natsgo.FileStorage)
	require.Equal(t, "Retention", stream.Config.Retention, natsgo.LimitsPolicy)
	require.Equal(t, "MaxAge", stream.Config.MaxAge, 0)
	require.Equal(t, "MaxBytes", stream.Config.MaxBytes, unlimited)
	require.Equal(t, "MaxMsgs", stream.Config.MaxMsgs, unlimited)
	require.Equal(t, "MaxMsgsPerSubject", stream.Config.MaxMsgsPerSubject, unlimited)
	require.Equal(t, "consumers", stream.State.Consumers, 1)

	consumer := require.Await(t, "the consumer", js.Consumers(name))
	require.Equal(t, "Durable", consumer.Config.Durable, consumer.Name)
	require.Equal(t, "MemoryStorage", consumer.Config.MemoryStorage, false)
	require.Equal(t, "Replicas, where 0 means as many as the stream has", consumer.Config.Replicas, 0)
	require.Equal(t, "InactiveThreshold", consumer.Config.InactiveThreshold, 0)
}

func TestRabbitMQPresetsKeepPersistentMessagesInAQuorumQueueWithoutLimits(t *testing.T) {
	t.Parallel()

	p := directPreset(t, "rabbitmq")
	require.OK(t, p.subscriber(t, "billing").SubscribeInitialize(p.topic))

	// The server refuses a declaration that differs from the existing exchange or queue.
	p.declareQueue(t, "billing", amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": math.MaxInt32})

	channel := p.declareQueue(t, "classic", nil) // unlike a quorum queue, it loses transient messages in a restart
	require.OK(t, p.Publisher(t).Publish(p.topic, keyedMessages("m")...))

	stored, found, err := channel.Get(p.topic+"_classic-"+p.topic, true)
	require.OK(t, err)
	require.Equal(t, "the message is in the queue", found, true)
	require.Equal(t, "DeliveryMode", stored.DeliveryMode, amqp091.Persistent)
	require.Equal(t, "Expiration", stored.Expiration, "")
}
