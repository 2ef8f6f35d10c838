package poisoning_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/redis/go-redis/v9"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The publishers of these brokers reject a message whose context has ended, and Timeout leaves such a context behind.
func TestABadMessageOfALeftOutHandlerIsPoisoned(t *testing.T) {
	t.Parallel()

	for name, connect := range map[string]func(*testing.T) (message.Publisher, message.Subscriber){
		"RabbitMQ": connectRabbitMQ, "Redis": connectRedis, "watermill-sql": connectWatermillSQL,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			pub, sub := connect(t)
			topic := "orders_" + strings.ToLower(watermill.NewULID())
			poisoned := running.Collect(t, sub, topic+"_poison")

			poisonQueue, err := middleware.PoisonQueue(pub, topic+"_poison")
			require.OK(t, err)

			s, router := fixture.New(t, testdb.OpenWithEffects(t, testdb.SQLite), inbox.WithoutHandlers("reports")), running.NewRouter(t)
			retry := middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}

			router.AddMiddleware(inbox.FailuresOnly(poisonQueue), retry.Middleware, s.Inbox.Middleware, middleware.Timeout(30*time.Second))
			router.AddConsumerHandler("reports", topic, sub, func(msg *message.Message) error {
				if msg.UUID == "bad" {
					return errors.New("a bad event")
				}

				return s.Write(msg.Context(), msg.UUID)
			})
			running.Run(t, router)

			for _, id := range []string{"bad", "a", "b", "c"} {
				require.OK(t, pub.Publish(topic, message.NewMessage(id, []byte("{}"))))
			}

			require.Eventually(t, "the queue continues", func() bool { return len(s.Effects(t)) == 3 && len(poisoned()) > 0 })
			require.Equal(t, "poisoned", running.UUIDs(poisoned()), []string{"bad"})
			s.RequireOnce(t, "a", "b", "c")
		})
	}
}

func connectRabbitMQ(t *testing.T) (message.Publisher, message.Subscriber) {
	config := wmamqp.NewDurableQueueConfig(servers.Addr(t, "rabbitmq"))
	config.Publish.ConfirmDelivery = true

	pub, err := wmamqp.NewPublisher(config, watermill.NopLogger{})
	running.CloseLater(t, pub, err)

	sub, err := wmamqp.NewSubscriber(config, watermill.NopLogger{})
	running.CloseLater(t, sub, err)

	return pub, sub
}

func connectRedis(t *testing.T) (message.Publisher, message.Subscriber) {
	addr := servers.Addr(t, "redis")

	pub, err := redisstream.NewPublisher(redisstream.PublisherConfig{Client: redis.NewClient(&redis.Options{Addr: addr})}, nil)
	running.CloseLater(t, pub, err)

	sub, err := redisstream.NewSubscriber(redisstream.SubscriberConfig{
		Client: redis.NewClient(&redis.Options{Addr: addr}), ConsumerGroup: "shop",
	}, nil)
	running.CloseLater(t, sub, err)

	return pub, sub
}

// connectWatermillSQL uses MariaDB, because on PostgreSQL the transactions of other tests would delay the subscriber.
func connectWatermillSQL(t *testing.T) (message.Publisher, message.Subscriber) {
	topics, schema := wmsql.BeginnerFromStdSQL(testdb.Open(t, testdb.MySQL).DB), wmsql.DefaultMySQLSchema{SubscribeBatchSize: 1}

	pub, err := wmsql.NewPublisher(topics, wmsql.PublisherConfig{SchemaAdapter: schema}, nil)
	running.CloseLater(t, pub, err)

	sub, err := wmsql.NewSubscriber(topics, wmsql.SubscriberConfig{
		SchemaAdapter: schema, OffsetsAdapter: wmsql.DefaultMySQLOffsetsAdapter{}, InitializeSchema: true,
		PollInterval: 20 * time.Millisecond,
	}, nil)
	running.CloseLater(t, sub, err)

	return pub, sub
}
