package forgetting_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox"
	inboxamqp "github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// rollout is a service behind OneAtATime, whose instances replace each other during a backlog.
type rollout struct {
	db    *testdb.DB
	topic string

	mu    sync.Mutex
	begun []string // an id for each call of the handler
	late  int      // the calls that have begun in a shutdown
}

// stopWatcher closes a channel at the end of its subscription's context.
type stopWatcher struct {
	message.Subscriber

	stopping chan struct{}
}

func (w stopWatcher) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	inner, stop := context.WithCancel(context.WithoutCancel(ctx))

	context.AfterFunc(ctx, func() {
		stop() // first, so that OneAtATime knows of the shutdown before the handler goes on
		close(w.stopping)
	})

	return w.Subscriber.Subscribe(inner, topic)
}

// serve runs an instance, and stops it during a call, once the handler has begun that many events in all.
func (r *rollout) serve(t *testing.T, sub message.Subscriber, share int, byContext bool) {
	t.Helper()

	s, router := fixture.New(t, r.db), running.NewRouter(t)
	reached, stopping := make(chan struct{}), make(chan struct{})
	watchStop := func(sub message.Subscriber) (message.Subscriber, error) { return stopWatcher{sub, stopping}, nil }

	var isStopping bool

	router.AddSubscriberDecorators(inbox.OneAtATime, watchStop)
	router.AddMiddleware(inbox.FailuresOnly(nil), s.Inbox.Middleware)
	router.AddPlugin(s.Inbox.Plugin)
	router.AddConsumerHandler("billing", r.topic, sub, func(msg *message.Message) error {
		r.mu.Lock()
		r.begun = append(r.begun, msg.UUID)

		if isStopping {
			r.late++
		}

		isLast := len(r.begun) >= share && !isStopping
		isStopping = isStopping || isLast
		r.mu.Unlock()

		if isLast {
			close(reached)
			<-stopping
		}

		return s.Write(msg.Context(), msg.UUID)
	})

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	ended := running.Go(func() error { return router.Run(ctx) })

	require.Await(t, "the instance's share", reached)

	if byContext {
		cancel()
	} else {
		require.OK(t, router.Close())
	}

	require.OK(t, require.Await(t, "the router's end", ended))
	require.OK(t, sub.Close())
}

// outOfOrder counts the events that have begun after a later event of their partition. An id begins with its partition.
func (r *rollout) outOfOrder() (n int) {
	for i, id := range r.begun {
		if slices.ContainsFunc(r.begun[:i], func(earlier string) bool { return earlier[0] == id[0] && earlier > id }) {
			n++
		}
	}

	return n
}

func TestAStopBehindOneAtATimeBeginsNoWaitingEvent(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	const events, partitions = 60, 6

	onPartitions := func(t *testing.T, topic string) (ids []string) {
		brokers := []string{servers.Addr(t, "kafka")}

		clients.CreateKafkaTopic(t, topic, partitions)

		byFirstLetter := kafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) { return msg.UUID[:1], nil })
		pub, err := kafka.NewPublisher(kafka.PublisherConfig{Brokers: brokers, Marshaler: byFirstLetter}, nil)
		running.CloseLater(t, pub, err)

		for i := range events {
			ids = append(ids, fmt.Sprintf("%d-%02d", i%partitions, i))
			require.OK(t, pub.Publish(topic, message.NewMessage(ids[i], nil)))
		}

		return ids
	}

	quorum := func(t *testing.T) amqp.Config {
		config := clients.DurableQueue(t)
		config.Marshaler = inboxamqp.Marshaler{} // Watermill's marshaler cannot read a quorum queue's redeliveries
		config.Queue.Arguments = amqp091.Table{"x-queue-type": "quorum"}

		return config
	}

	for name, c := range map[string]struct {
		fill      func(t *testing.T, topic string) (ids []string)
		subscribe func(t *testing.T, group string) message.Subscriber
	}{
		"Kafka": {onPartitions, func(t *testing.T, group string) message.Subscriber {
			return clients.KafkaSubscriber(t, group, sarama.OffsetOldest)
		}},
		"Kafka's preset": {onPartitions, func(t *testing.T, group string) message.Subscriber {
			return clients.Preset{Broker: "kafka", URL: servers.Addr(t, "kafka"), Logger: watermill.NopLogger{}}.Subscriber(t, group)
		}},
		"a quorum queue": {func(t *testing.T, topic string) []string {
			require.OK(t, clients.AMQPSubscriber(t, quorum(t)).SubscribeInitialize(topic))

			ids := running.Numbered("0-%02d", events)
			clients.Publish(t, clients.AMQPPublisher(t, quorum(t)), topic, ids...)

			return ids
		}, func(t *testing.T, _ string) message.Subscriber { return clients.AMQPSubscriber(t, quorum(t)) }},
	} {
		for stop, byContext := range map[string]bool{"Router.Close": false, "the end of Run's context": true} {
			t.Run(name+", "+stop, func(t *testing.T) {
				t.Parallel()

				r := &rollout{db: testdb.OpenWithEffects(t, testdb.Default()), topic: clients.NewName()}
				ids := c.fill(t, r.topic)

				for _, share := range []int{15, 30, 45, events} {
					r.serve(t, c.subscribe(t, r.topic), share, byContext)
				}

				t.Logf("%d calls, %d of them begun in a shutdown, and %d out of order", len(r.begun), r.late, r.outOfOrder())
				r.db.RequireOnce(t, ids...)
				require.Equal(t, "calls", len(r.begun), events)

				if strings.HasPrefix(name, "Kafka") { // a quorum queue puts a returned message at its end
					require.Equal(t, "calls that have begun in a shutdown", r.late, 0)
					require.Equal(t, "events out of order", r.outOfOrder(), 0)
				}
			})
		}
	}
}
