package clients

import (
	"testing"

	"github.com/IBM/sarama"
	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// NATS returns a plain connection and its JetStream API. Both are patient with a busy server.
func NATS(t testing.TB, url string, opts ...natsgo.Option) (*natsgo.Conn, natsgo.JetStreamContext) {
	t.Helper()

	conn, err := natsgo.Connect(url, append([]natsgo.Option{natsgo.Timeout(require.Patience)}, opts...)...)
	require.OK(t, err)
	t.Cleanup(conn.Close)

	js, err := conn.JetStream(natsgo.MaxWait(require.Patience))
	require.OK(t, err)

	return conn, js
}

// AMQP returns a plain connection to RabbitMQ, and a channel on it.
func AMQP(t testing.TB, url string) (*amqp091.Connection, *amqp091.Channel) {
	t.Helper()

	conn, err := amqp091.Dial(url)
	running.CloseLater(t, conn, err)

	channel, err := conn.Channel()
	require.OK(t, err)

	return conn, channel
}

// CreateKafkaTopic creates a topic on the shared broker.
func CreateKafkaTopic(t testing.TB, topic string, partitions int32) {
	t.Helper()

	admin, err := sarama.NewClusterAdmin([]string{servers.Addr(t, "kafka")}, nil)
	running.CloseLater(t, admin, err)
	require.OK(t, admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: partitions, ReplicationFactor: 1}, false))
}
