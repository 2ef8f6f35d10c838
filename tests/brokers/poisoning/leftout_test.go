package poisoning_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The publishers of these brokers reject a message whose context has ended, and Timeout leaves such a context behind.
func TestABadMessageOfALeftOutHandlerIsPoisoned(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "rabbitmq", "redis", "mariadb") {
		return
	}

	for name, connect := range map[string]func(*testing.T) (message.Publisher, message.Subscriber){
		"RabbitMQ": connectRabbitMQ, "Redis": connectRedis, "watermill-sql": connectWatermillSQL,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			pub, sub := connect(t)
			topic := clients.NewName()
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
	config := clients.DurableQueue(t)

	return clients.AMQPPublisher(t, config), clients.AMQPSubscriber(t, config)
}

func connectRedis(t *testing.T) (message.Publisher, message.Subscriber) {
	addr := servers.Addr(t, "redis")

	return clients.RedisPublisher(t, addr), clients.RedisSubscriber(t, addr, redisstream.SubscriberConfig{ConsumerGroup: "shop"})
}

func connectWatermillSQL(t *testing.T) (message.Publisher, message.Subscriber) {
	const ackDeadline = 30 * time.Second // the default

	topics := testdb.Open(t, testdb.MySQL).DB

	return clients.SQLPublisher(t, topics), clients.SQLSubscriber(t, topics, ackDeadline)
}
