package prefetch_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// addHandler starts a service in which the inbox retries, and one call in twenty fails.
func (w *work) addHandler(sub message.Subscriber, topic string, opts ...inbox.SubscriberOption) (stop func()) {
	w.Helper()

	const backoff = 200 * time.Millisecond // long enough for the next message of the key to arrive

	router := message.NewDefaultRouter(watermill.NopLogger{})
	_, err := w.inbox.AddConsumerHandler(router, "billing", topic, sub, w.handler(func(*message.Message) error {
		if rand.IntN(20) == 0 {
			return errFails
		}

		return nil
	}), append(opts, inbox.WithBackoff(backoff, backoff))...)
	require.OK(w, err)

	return w.run(router, sub)
}

func TestAddHandlerKeepsTheOrderOfAKey(t *testing.T) {
	t.Parallel()

	t.Run("that the subscriber has, in batches and across a restart", func(t *testing.T) {
		t.Parallel()
		onEach(t, func(t *testing.T, r *route) {
			w := newWork(t, inbox.WithBatching(32))
			w.ordered(8, 30)

			start := func() (stop func()) {
				sub, err := r.subscriber(options{prefetch: 32, ordered: true})
				require.OK(t, err)

				return w.addHandler(sub, r.topic, inbox.WithStrictOrder())
			}

			r.publish(w.ids[:len(w.ids)/2]...)
			stop := start()
			require.Eventually(t, "a message is handled", func() bool { return w.runsOf(w.ids[len(w.ids)/2-1]) > 0 })
			stop()
			r.publish(w.ids[len(w.ids)/2:]...)
			start()

			w.requireOrder()
		})
	})

	t.Run("while members of a Kafka group join and leave", func(t *testing.T) {
		t.Parallel()

		const partitions, keys, rounds = 3, 6, 6 // each key stays in one partition

		tp, w := sharedTopic(t, partitions, nil), newWork(t)
		w.ordered(keys, 10*rounds)

		join := func() (leave func()) {
			w.inbox = w.db.New(t) // members share only the database

			return w.addHandler(tp.subscriber(tp.config(), kafka.WithOrderingKey(keyOf)), tp.name)
		}

		leave := join()

		for batch := range slices.Chunk(w.ids, len(w.ids)/rounds) {
			tp.spread(partitions, batch...)
			require.Eventually(t, "the round has begun", func() bool { return w.runsOf(batch[0]) > 0 })

			older := leave
			leave = join()

			older()
		}

		w.requireOrder()
	})

	t.Run("that is the record key behind Watermill's Kafka subscriber", func(t *testing.T) {
		t.Parallel()

		tp, w := sharedTopic(t, 1, nil), newWork(t)
		w.ordered(2, 50)

		byKey := wmkafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) { return keyOf(msg), nil })
		pub, err := wmkafka.NewPublisher(wmkafka.PublisherConfig{Brokers: tp.brokers, Marshaler: byKey}, nil)
		require.OK(t, err)

		clients.Publish(t, pub, tp.name, w.ids...)

		require.OK(t, pub.Close())

		sub, err := wmkafka.NewSubscriber(tp.config(), nil)
		require.OK(t, err)

		w.addHandler(sub, tp.name, inbox.WithStoreOnFailure(), inbox.WithOrderingKey(kafka.RecordKey))
		w.requireOrder()
	})
}
