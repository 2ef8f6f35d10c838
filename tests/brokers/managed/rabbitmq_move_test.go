package managed_test

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The test follows the steps of "Existing queues" in docs/rabbitmq.md.
func TestMovingToANewRabbitMQQueue(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PQ)
	r := sharedRabbit(t)
	r.provision(amqp091.Table{"x-message-ttl": 600_000})

	start := func(consumer string, logged *log) (stop func()) {
		sub, err := amqp.NewDurableSubscriber(r.url, consumer, amqp.WithLogger(logged), amqp.WithPrefetch(1))
		running.CloseLater(t, sub, err)

		return startBilling(t, db, r.topic, sub)
	}

	stopOld := start("billing", r.log)
	r.log.await(t, "ERROR", "x-message-ttl")
	r.publish("old queue")

	logged := newLog(t)
	start("billing2", logged)
	r.publish("both queues")
	require.Eventually(t, "two events are handled", func() bool { return len(db.Effects(t)) == 2 })

	stopOld()

	_, err := r.admin.QueueDelete(r.queue, false, false, false)
	require.OK(t, err)

	r.publish("new queue")
	require.Eventually(t, "three events are handled", func() bool { return len(db.Effects(t)) == 3 })
	db.RequireOnce(t, "old queue", "both queues", "new queue")
	logged.requireNoErrors(t)
}

// The test follows rabbitmq-requeued in docs/warnings.md. That line appears only after 25 minutes, so the test shows
// the loss that it warns of: the old queue keeps its delivery limit under the preset.
func TestThePresetKeepsAFailingMessageOnlyInANewRabbitMQQueue(t *testing.T) {
	t.Parallel()

	const limit = 2

	r := sharedRabbit(t)
	r.provision(amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": limit, "x-single-active-consumer": true})

	logged := newLog(t)
	moved, err := amqp.NewDurableSubscriber(r.url, "billing2", oneKey(), amqp.WithLogger(logged))
	running.CloseLater(t, moved, err)

	oldQueue := clients.Subscribe(t, r.subscriber(r.url, oneKey()), r.topic)
	newQueue := clients.Subscribe(t, moved, r.topic)

	r.publish("failing")
	r.publish("next")

	for range limit + 1 {
		require.Await(t, "an attempt in the old queue", oldQueue).Nack()
		require.Await(t, "an attempt in the new queue", newQueue).Nack()
	}

	clients.RequireNext(t, oldQueue, "next")
	r.log.await(t, "ERROR", "delivery limit")

	clients.RequireNext(t, newQueue, "failing", "next")
	logged.requireNoErrors(t)
}
