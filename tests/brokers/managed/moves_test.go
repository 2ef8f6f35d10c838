package managed_test

import (
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// startBilling runs a version of the service, whose effects are the messages' UUIDs.
func startBilling(t *testing.T, db *testdb.DB, topic string, sub message.Subscriber) (stop func()) {
	t.Helper()

	s := fixture.New(t, db)
	router := running.NewRouter(t)
	router.AddMiddleware(s.Inbox.Middleware)
	router.AddConsumerHandler("billing", topic, sub, func(msg *message.Message) error {
		return s.Write(msg.Context(), msg.UUID)
	})

	return running.Run(t, router)
}

func publishAndAwait(t *testing.T, db *testdb.DB, pub message.Publisher, topic string, ids ...string) {
	t.Helper()

	for _, id := range ids {
		require.OK(t, pub.Publish(topic, message.NewMessage(id, nil)))
		require.Eventually(t, "the effect of "+id, func() bool { return db.Effects(t)[id] > 0 })
	}
}

// The test follows "Existing queues" in docs/rabbitmq.md, and "Moving to another broker" in docs/brokers.md.
func TestMovingFromAQueueWithoutAnExchangeToThePresetAndToKafka(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PQ)
	r, tp := sharedRabbit(t), sharedTopic(t, 1)

	config := wmamqp.NewDurableQueueConfig(r.url)
	pub, sub := clients.AMQPPublisher(t, config), clients.AMQPSubscriber(t, config)

	stopQueue := startBilling(t, db, tp.name, sub)
	stopPreset := startBilling(t, db, tp.name, r.subscriber(r.url, amqp.WithPrefetch(1)))
	publishAndAwait(t, db, pub, tp.name, "queue")
	publishAndAwait(t, db, r.publisher(r.url), tp.name, "queue", "preset")
	stopQueue()

	_, err := r.admin.QueueDelete(tp.name, false, false, false)
	require.OK(t, err)

	startBilling(t, db, tp.name, tp.subscriber(kafka.WithPrefetch(1)))
	publishAndAwait(t, db, r.publisher(r.url), tp.name, "both brokers")
	publishAndAwait(t, db, tp.publisher(), tp.name, "both brokers")
	stopPreset()

	publishAndAwait(t, db, tp.publisher(), tp.name, "kafka")
	db.RequireOnce(t, "queue", "preset", "both brokers", "kafka")
}

// The test follows "Backups and failover" in docs/retention.md.
func TestRepublishingToRabbitMQAfterARestore(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PQ)
	r := sharedRabbit(t)
	serve := func(ids ...string) {
		stop := startBilling(t, db, r.topic, r.subscriber(r.url, amqp.WithPrefetch(1)))
		defer stop()

		publishAndAwait(t, db, r.publisher(r.url), r.topic, ids...)
	}
	tables := []string{"inbox", "effects"}

	serve("kept")

	for _, name := range tables {
		db.Exec(t, "CREATE TABLE "+db.Table("backup_"+name)+" AS TABLE "+db.Table(name))
	}

	serve("lost")

	for _, name := range tables {
		db.Exec(t, "DELETE FROM "+db.Table(name))
		db.Exec(t, "INSERT INTO "+db.Table(name)+" OVERRIDING SYSTEM VALUE TABLE "+db.Table("backup_"+name))
	}

	db.RequireOnce(t, "kept")
	serve("kept", "lost", "new")
	db.RequireOnce(t, "kept", "lost", "new")
}
