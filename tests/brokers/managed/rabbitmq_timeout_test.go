package managed_test

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// shortTimeout stands in for consumer_timeout, in milliseconds.
const shortTimeout = 1000

// impatientQueue has the arguments of the ordered preset's queue, and a short consumer timeout.
func impatientQueue() amqp091.Table {
	return amqp091.Table{
		"x-queue-type": "quorum", "x-delivery-limit": math.MaxInt32, "x-single-active-consumer": true,
		"x-consumer-timeout": shortTimeout,
	}
}

// queuesTimeOut reports whether the server is RabbitMQ 4.3 or later, whose quorum queues apply the consumer timeout
// themselves. Earlier versions look only once a minute, and then take back all messages together.
func (r *rabbit) queuesTimeOut() bool {
	r.t.Helper()

	var major, minor int

	_, err := fmt.Sscanf(fmt.Sprint(r.conn.Properties["version"]), "%d.%d", &major, &minor)
	require.OK(r.t, err)

	return major > 4 || major == 4 && minor >= 3
}

// outlastTimeout waits until the server has cancelled a consumer with twice the short timeout. It returns at once
// before RabbitMQ 4.3.
func (r *rabbit) outlastTimeout() {
	r.t.Helper()

	if !r.queuesTimeOut() {
		return
	}

	witness := newRabbit(r.t, r.url)
	witness.provision(amqp091.Table{"x-queue-type": "quorum", "x-consumer-timeout": 2 * shortTimeout})
	witness.publish("never acked")

	cancelled := witness.admin.NotifyCancel(make(chan string, 1))
	_, err := witness.admin.Consume(witness.queue, "", false, false, false, false, nil)
	require.OK(r.t, err)
	require.Await(r.t, "the consumer timeout", cancelled)
}

// requireOrderOutlastsTimeout lets the first of more messages than the prefetch fail for longer than the timeout.
func (r *rabbit) requireOrderOutlastsTimeout(instances ...<-chan *message.Message) {
	r.t.Helper()

	var (
		ids               = running.Numbered("m%d", 24)
		failed, recovered atomic.Bool
		mu                sync.Mutex
		handled           []string
	)

	for _, messages := range instances {
		go func() {
			for msg := range messages {
				if msg.UUID == ids[0] && !recovered.Load() {
					failed.Store(true)
					msg.Nack()

					continue
				}

				mu.Lock()
				if !slices.Contains(handled, msg.UUID) { // as the inbox skips duplicates
					handled = append(handled, msg.UUID)
				}
				mu.Unlock()

				msg.Ack()
			}
		}()
	}

	pub := r.publisher(r.url)
	for _, id := range ids {
		require.OK(r.t, pub.Publish(r.topic, message.NewMessage(id, nil)))
		require.Eventually(r.t, "the first message has failed", failed.Load)
	}

	r.outlastTimeout()
	recovered.Store(true)

	require.Eventually(r.t, "all messages are handled", func() bool {
		mu.Lock()
		defer mu.Unlock()

		return len(handled) == len(ids)
	})
	require.Equal(r.t, "the order", handled, ids)
	require.Equal(r.t, "timeouts in the log", len(r.log.matching("consumer_timeout")), 0)
}

func (r *rabbit) orderedInstance(url string, opts ...amqp.SubscriberOption) <-chan *message.Message {
	r.t.Helper()

	return clients.Subscribe(r.t, r.subscriber(url, append(opts, oneKey())...), r.topic)
}

func TestRabbitMQPresetKeepsTheOrderBeyondTheConsumerTimeout(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	r.provision(impatientQueue())
	r.requireOrderOutlastsTimeout(r.orderedInstance(r.url), r.orderedInstance(r.url))
}

func TestRabbitMQPresetKeepsTheOrderBeyondTheConsumerTimeoutAfterAReconnect(t *testing.T) {
	t.Parallel()

	r, n := sharedRabbit(t), new(network)
	r.provision(impatientQueue())

	dial := amqp.WithClientConfig(func(c *amqp091.Config) { c.Dial = n.Dial })
	first, second := r.orderedInstance(r.url, dial), r.orderedInstance(r.url, dial)

	n.setDown(false) // cuts the connections
	require.Eventually(t, "both have reconnected", func() bool { return len(r.log.matching("regained its broker")) == 2 })

	r.requireOrderOutlastsTimeout(first, second)
}

// The test follows the section "Your own configuration" of docs/rabbitmq.md.
func TestAnOwnRabbitMQConfigurationKeepsTheOrderBeyondTheConsumerTimeout(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	config := wmamqp.NewDurablePubSubConfig(r.url, wmamqp.GenerateQueueNameTopicNameWithSuffix("billing"))
	config.Marshaler = amqp.Marshaler{}
	config.Queue.Arguments = impatientQueue()
	config.Consume.Arguments = amqp091.Table{"x-consumer-timeout": 2147483647}

	instance := func() <-chan *message.Message {
		sub, err := amqp.NewSubscriber(config, r.log, oneKey(), amqp.WithPrefetch(16))
		running.CloseLater(t, sub, err)

		return clients.Subscribe(t, sub, r.topic)
	}

	r.requireOrderOutlastsTimeout(instance(), instance())
}

// The test follows the section "A hung instance" of docs/brokers.md.
func TestAHungOrderedRabbitMQPresetKeepsItsMessagesUntilItIsStopped(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	r.provision(impatientQueue())

	hung := r.subscriber(r.url, oneKey())
	held, standby := clients.Subscribe(t, hung, r.topic), r.orderedInstance(r.url)

	r.publish("first")
	r.publish("second")

	first := require.Await(t, "the first message", held)
	r.outlastTimeout()
	require.OK(t, first.Context().Err())

	first.Nack() // Close would wait for the handler
	require.OK(t, hung.Close())
	clients.RequireNext(t, standby, "first", "second")
}

func TestAnUnorderedRabbitMQPresetKeepsTheConsumerTimeout(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	if !r.queuesTimeOut() {
		return
	}

	r.provision(impatientQueue())

	messages := clients.Subscribe(t, r.subscriber(r.url), r.topic)
	r.publish("m")

	hanging := require.Await(t, "the message", messages)
	require.Await(t, "its cancellation", hanging.Context().Done())
	hanging.Nack()
	clients.RequireNext(t, messages, "m")
}
