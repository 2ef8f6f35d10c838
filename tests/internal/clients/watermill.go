package clients

import (
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"

	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// These functions return the clients of Watermill's own packages, without a wrapper, so that the inbox sees their settings.

// DurableQueue returns the configuration of a durable queue on the shared RabbitMQ, whose publisher awaits confirmations.
func DurableQueue(t testing.TB) wmamqp.Config {
	t.Helper()

	config := wmamqp.NewDurableQueueConfig(servers.Addr(t, "rabbitmq"))
	config.Publish.ConfirmDelivery = true

	return config
}

// AMQPPublisher returns the publisher of watermill-amqp.
func AMQPPublisher(t testing.TB, config wmamqp.Config) *wmamqp.Publisher {
	t.Helper()

	pub, err := wmamqp.NewPublisher(config, watermill.NopLogger{})
	running.CloseLater(t, pub, err)

	return pub
}

// AMQPSubscriber returns the subscriber of watermill-amqp.
func AMQPSubscriber(t testing.TB, config wmamqp.Config) *wmamqp.Subscriber {
	t.Helper()

	sub, err := wmamqp.NewSubscriber(config, watermill.NopLogger{})
	running.CloseLater(t, sub, err)

	return sub
}

// KafkaPublisher returns the publisher of watermill-kafka on the shared broker.
func KafkaPublisher(t testing.TB) message.Publisher {
	t.Helper()

	pub, err := wmkafka.NewPublisher(wmkafka.PublisherConfig{Brokers: []string{servers.Addr(t, "kafka")}}, nil)
	running.CloseLater(t, pub, err)

	return pub
}

// KafkaSubscriber returns the subscriber of watermill-kafka on the shared broker. initial is sarama.OffsetOldest or
// sarama.OffsetNewest.
func KafkaSubscriber(t testing.TB, group string, initial int64) message.Subscriber {
	t.Helper()

	brokers, config := []string{servers.Addr(t, "kafka")}, wmkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = initial

	sub, err := wmkafka.NewSubscriber(wmkafka.SubscriberConfig{Brokers: brokers, ConsumerGroup: group, OverwriteSaramaConfig: config}, nil)
	running.CloseLater(t, sub, err)

	return sub
}

// RedisPublisher returns the publisher of watermill-redisstream.
func RedisPublisher(t testing.TB, addr string) message.Publisher {
	t.Helper()

	pub, err := redisstream.NewPublisher(redisstream.PublisherConfig{Client: redis.NewClient(&redis.Options{Addr: addr})}, nil)
	running.CloseLater(t, pub, err)

	return pub
}

// RedisSubscriber returns the subscriber of watermill-redisstream. It sets the configuration's Client.
func RedisSubscriber(t testing.TB, addr string, config redisstream.SubscriberConfig) message.Subscriber {
	t.Helper()

	config.Client = redis.NewClient(&redis.Options{Addr: addr})

	sub, err := redisstream.NewSubscriber(config, nil)
	running.CloseLater(t, sub, err)

	return sub
}

// The topics of watermill-sql are on MariaDB, because on PostgreSQL the transactions of other tests would delay the subscriber.
var sqlSchema = wmsql.DefaultMySQLSchema{SubscribeBatchSize: 1}

// SQLPublisher returns the publisher of watermill-sql, which creates its tables.
func SQLPublisher(t testing.TB, mariaDB *sql.DB) message.Publisher {
	t.Helper()

	pub, err := wmsql.NewPublisher(wmsql.BeginnerFromStdSQL(mariaDB), wmsql.PublisherConfig{SchemaAdapter: sqlSchema, AutoInitializeSchema: true}, nil)
	running.CloseLater(t, pub, err)

	return pub
}

// SQLSubscriber returns the subscriber of watermill-sql, which delivers one message at a time.
func SQLSubscriber(t testing.TB, mariaDB *sql.DB, ackDeadline time.Duration) message.Subscriber {
	t.Helper()

	sub, err := wmsql.NewSubscriber(wmsql.BeginnerFromStdSQL(mariaDB), wmsql.SubscriberConfig{
		SchemaAdapter: sqlSchema, OffsetsAdapter: wmsql.DefaultMySQLOffsetsAdapter{}, InitializeSchema: true,
		AckDeadline: &ackDeadline, PollInterval: 20 * time.Millisecond,
	}, nil)
	running.CloseLater(t, sub, err)

	return sub
}
