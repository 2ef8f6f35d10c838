package prefetch_test

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	inboxamqp "github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// rabbitMQQueue creates a queue whose dead letters go to a second queue. dead returns their number.
func rabbitMQQueue(t *testing.T, arguments amqp091.Table) (r *route, config wmamqp.Config, dead func() int) {
	t.Helper()

	r = newRoute(t, "rabbitmq", address(t, "rabbitmq"))
	graves := r.topic + "-dead"
	r.topic += "-with-dead-letters"
	config = rabbitMQConfig(r.addr)
	config.Marshaler = inboxamqp.Marshaler{} // because it can read x-death and x-delivery-count
	config.Queue.Arguments = amqp091.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": graves}

	maps.Copy(config.Queue.Arguments, arguments)

	conn, err := amqp091.Dial(r.addr)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, conn.Close()) })

	channel, err := conn.Channel()
	require.OK(t, err)

	_, err = channel.QueueDeclare(graves, true, false, false, false, nil)
	require.OK(t, err)

	return r, config, func() int {
		queue, err := channel.QueueDeclarePassive(graves, true, false, false, false, nil)
		require.OK(t, err)

		return queue.Messages
	}
}

func TestAQuorumQueuesDeliveryLimitHolds(t *testing.T) {
	t.Parallel()

	const limit = 3

	r, config, dead := rabbitMQQueue(t, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": limit})
	w := newWorkInMemory(t)

	sub, err := inboxamqp.NewSubscriber(config, nil, inboxamqp.WithPrefetch(32))
	require.OK(t, err)
	require.OK(t, sub.SubscribeInitialize(r.topic))

	w.expect(ids("m", 300)...)
	r.publish(w.ids...)

	begin := time.Now()
	w.start(sub, r.topic, func(msg *message.Message) error {
		if msg.UUID == "m-7" {
			return errFails
		}

		return nil
	})

	w.awaitDone("m-7")
	require.Eventually(t, "it is a dead letter", func() bool { return dead() == 1 })
	require.Equal(t, "deliveries of the failing message", w.runsOf("m-7"), limit+1)

	if took := time.Since(begin); took < limit*100*time.Millisecond {
		t.Errorf("they took %s, without a pause between them", took)
	}
}

// With an ordering key the consumer remains until the handlers have finished. What was requeued before came back to it.
func TestARestartCountsOnceForTheDeliveryLimit(t *testing.T) {
	t.Parallel()

	r, config, _ := rabbitMQQueue(t, amqp091.Table{"x-queue-type": "quorum"})
	subscribe := func() (*inboxamqp.Subscriber, <-chan *message.Message) {
		t.Helper()

		unordered := func(*message.Message) string { return "" }
		sub, err := inboxamqp.NewSubscriber(config, nil, inboxamqp.WithPrefetch(10), inboxamqp.WithOrderingKey(unordered))
		require.OK(t, err)

		return sub, messagesOf(t, sub, r.topic)
	}

	sub, messages := subscribe()
	r.publish(ids("m", 10)...)

	first := require.Await(t, "a message", messages)
	time.AfterFunc(time.Second, func() { first.Ack() })
	require.OK(t, sub.Close())

	_, messages = subscribe()

	for range 9 {
		msg := require.Await(t, "the rest", messages)
		if count := msg.Metadata["x-delivery-count"]; count > "1" {
			t.Errorf("the restart counts %s times for %s", count, msg.UUID)
		}

		msg.Ack()
	}
}

// The server sends another message for each ack, also while the consumer is being cancelled.
func TestWhatArrivesAtTheEndDoesNotWaitForAHandler(t *testing.T) {
	t.Parallel()

	const prefetch = 100

	r := newRoute(t, "rabbitmq", address(t, "rabbitmq"))
	r.publish(ids("m", 3*prefetch)...)

	sub, messages := r.subscribe(t, prefetchOf(prefetch))
	held := []*message.Message{}

	for range prefetch {
		held = append(held, require.Await(t, "a message", messages))
	}

	for _, msg := range held[1:] {
		msg.Ack()
	}

	closed := make(chan error, 1)

	go func() { closed <- sub.Close() }()

	_, others := r.subscribe(t, prefetchOf(prefetch))

	for range 2 * prefetch {
		require.AwaitWithin(t, 20*time.Second, "the rest", others).Ack() // the handler has 30 s
	}

	held[0].Ack()
	require.OK(t, require.Await(t, "the end of Close", closed))
}

func TestASingleActiveConsumerHandsOverInOrder(t *testing.T) {
	t.Parallel()

	for name, opts := range map[string][]inboxamqp.SubscriberOption{
		"with an ordering key": {inboxamqp.WithPrefetch(10), inboxamqp.WithOrderingKey(keyOf)},
		"one at a time":        {inboxamqp.WithPrefetch(1)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r, config, _ := rabbitMQQueue(t, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 9, "x-single-active-consumer": true})
			subscribe := func() (*inboxamqp.Subscriber, <-chan *message.Message) {
				t.Helper()

				sub, err := inboxamqp.NewSubscriber(config, nil, opts...)
				require.OK(t, err)

				return sub, messagesOf(t, sub, r.topic)
			}

			active, messages := subscribe()
			_, next := subscribe()
			all := ids("m", 30)
			r.publish(all[:29]...)

			require.Await(t, "the first", messages).Ack()

			second := require.Await(t, "the second", messages)
			closed := make(chan error, 1)

			go func() { closed <- active.Close() }()

			time.AfterFunc(time.Second/2, func() {
				r.publish(all[29])
				second.Nack()
			})
			require.OK(t, require.Await(t, "the end of Close", closed))

			requireInOrder(t, next, all[1:])
		})
	}
}

func TestWithNoRequeueOnNackAMessageIsADeadLetterAtOnce(t *testing.T) {
	t.Parallel()

	r, config, dead := rabbitMQQueue(t, nil)
	config.Consume.NoRequeueOnNack = true

	sub, err := inboxamqp.NewSubscriber(config, nil, inboxamqp.WithPrefetch(10))
	require.OK(t, err)

	messages, err := sub.Subscribe(context.Background(), r.topic)
	require.OK(t, err)
	r.publish("bad", "good", "unfinished")

	held := map[string]*message.Message{}

	for range 3 {
		msg := require.Await(t, "a message", messages)
		held[msg.UUID] = msg
	}

	held["bad"].Nack()
	held["good"].Ack()
	require.Eventually(t, "it is a dead letter", func() bool { return dead() == 1 })

	go held["unfinished"].Nack()
	require.OK(t, sub.Close())
	require.Eventually(t, "the one that was nacked at the end is in one of the queues", func() bool { return dead() <= 2 })
}

func TestTheChannelsQosIsThePrefetch(t *testing.T) {
	t.Parallel()

	r := newRoute(t, "rabbitmq", address(t, "rabbitmq"))
	r.publish(ids("m", 50)...)

	for name, test := range map[string]struct {
		configured int
		opts       []inboxamqp.SubscriberOption
		left       int
	}{
		"as the option says":                  {30, []inboxamqp.SubscriberOption{inboxamqp.WithPrefetch(20)}, 30},
		"as the configuration says":           {40, nil, 10},
		"1 with a ready-made configuration's": {1, nil, 49},
		"256 with a key":                      {1, []inboxamqp.SubscriberOption{inboxamqp.WithOrderingKey(keyOf)}, 0},
	} {
		config := rabbitMQConfig(r.addr)
		config.Consume.Qos.PrefetchCount = test.configured

		sub, err := inboxamqp.NewSubscriber(config, nil, test.opts...)
		require.OK(t, err)

		_, err = sub.Subscribe(context.Background(), r.topic)
		require.OK(t, err)

		conn, err := amqp091.Dial(r.addr)
		require.OK(t, err)

		channel, err := conn.Channel()
		require.OK(t, err)
		require.Eventually(t, name, func() bool {
			queue, err := channel.QueueDeclarePassive(r.topic, true, false, false, false, nil)
			require.OK(t, err)

			return queue.Messages == test.left
		})
		require.OK(t, conn.Close())
		require.OK(t, sub.Close())
	}
}

func TestARabbitMQConfigurationThatDoesNotFitIsAnErrorOfSubscribe(t *testing.T) {
	t.Parallel()

	r := newRoute(t, "rabbitmq", address(t, "rabbitmq"))
	config := rabbitMQConfig(r.addr)
	config.Queue.Durable = false // but the queue is durable

	sub, err := inboxamqp.NewSubscriber(config, nil)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	_, err = sub.Subscribe(context.Background(), r.topic)
	require.ErrorNames(t, err, "amqp:", r.topic, "durable")
	require.ErrorNames(t, sub.SubscribeInitialize(r.topic), "durable")

	sized := rabbitMQConfig(r.addr)
	sized.Consume.Qos.PrefetchSize = 1 << 20

	other, err := inboxamqp.NewSubscriber(sized, nil)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, other.Close()) })

	_, err = other.Subscribe(context.Background(), r.topic)
	require.ErrorNames(t, err, "amqp:", "Config.Consume.Qos", "1048576")

	_, err = sub.Subscribe(context.Background(), "amq.orders") // RabbitMQ reserves names that begin with amq.
	require.ErrorNames(t, err, "amqp:", "ACCESS_REFUSED", "amq.orders")

	_, err = inboxamqp.NewSubscriber(rabbitMQConfig("amqp://guest:wrong@"+r.hostPort(t)), nil)
	require.ErrorNames(t, err, "amqp:", "username or password")

	_, err = inboxamqp.NewSubscriber(rabbitMQConfig(r.addr+"nowhere"), nil)
	require.ErrorNames(t, err, "amqp:", "vhost")
}

// Two handlers with one queue get a part of the messages each.
func TestAConsumerWhoseQueueHasAnotherOneSaysSo(t *testing.T) {
	t.Parallel()

	r := newRoute(t, "rabbitmq", address(t, "rabbitmq"))
	log := watermill.NewCaptureLogger()

	subscribe := func(topic string) {
		t.Helper()

		sub, err := inboxamqp.NewSubscriber(rabbitMQConfig(r.addr), log)
		require.OK(t, err)
		messagesOf(t, sub, topic)
	}

	said := func() (others []any) {
		for _, line := range log.Captured()[watermill.InfoLogLevel] {
			if n, ok := line.Fields["other_consumers"]; ok {
				others = append(others, n)
			}
		}

		return others
	}

	subscribe(r.topic)
	subscribe(r.topic + "-of-another")
	require.Equal(t, "times that it was said without reason", len(said()), 0)

	subscribe(r.topic)
	require.Equal(t, "what was said", fmt.Sprint(said()), "[1]")
}

func TestAnAckAfterAReconnectGoesNowhere(t *testing.T) {
	t.Parallel()

	r := newRoute(t, "rabbitmq", address(t, "rabbitmq"))
	g := newGate(t, r.hostPort(t))

	config := rabbitMQConfig("amqp://guest:guest@" + g.addr() + "/")
	config.Connection.AmqpConfig = &amqp091.Config{Recovery: &amqp091.Recovery{ // the client shall not reconnect, too
		ReconnectionConfig: &amqp091.ReconnectionConfig{MaxRetryCount: 1, RetryInterval: time.Hour},
	}}

	sub, err := inboxamqp.NewSubscriber(config, nil, inboxamqp.WithPrefetch(256))
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	messages, err := sub.Subscribe(context.Background(), r.topic)
	require.OK(t, err)
	r.publish("m")

	late := require.Await(t, "a message", messages)

	g.set(true)
	require.Await(t, "the end of its context", late.Context().Done())
	g.set(false)

	again := require.Await(t, "it again", messages) // with the same delivery tag as the first one
	late.Ack()
	again.Nack()
	require.Await(t, "it for the third time, since nobody has acked it", messages).Ack()
}

// The client blanks a configuration's passwords once it has connected.
func TestCredentialsOfTheConfigurationAreGoodForTheNextConnection(t *testing.T) {
	t.Parallel()

	for name, credentials := range map[string]amqp091.Authentication{
		"PLAIN":    &amqp091.PlainAuth{Username: "guest", Password: "guest"},
		"AMQPLAIN": &amqp091.AMQPlainAuth{Username: "guest", Password: "guest"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r := newRoute(t, "rabbitmq", address(t, "rabbitmq"))
			g := newGate(t, r.hostPort(t))
			config := rabbitMQConfig("amqp://" + g.addr() + "/")
			config.Connection.AmqpConfig = &amqp091.Config{SASL: []amqp091.Authentication{credentials}}

			sub, err := inboxamqp.NewSubscriber(config, nil)
			require.OK(t, err)

			messages := messagesOf(t, sub, r.topic)

			g.set(true)
			g.set(false)
			r.publish("m")
			require.Await(t, "a message", messages).Ack()
		})
	}
}

// Subscribers that share a configuration may connect at the same time, and the client adds its capabilities to the
// properties.
func TestConnectingDoesNotChangeTheClientsProperties(t *testing.T) {
	t.Parallel()

	config := rabbitMQConfig(address(t, "rabbitmq"))
	config.Connection.AmqpConfig = &amqp091.Config{Properties: amqp091.Table{"connection_name": "billing"}}

	sub, err := inboxamqp.NewSubscriber(config, nil)
	require.OK(t, err)
	require.OK(t, sub.Close())
	require.Equal(t, "properties", config.Connection.AmqpConfig.Properties, amqp091.Table{"connection_name": "billing"})
}

// Each attempt to connect to a host that has vanished takes half a minute.
func TestSubscriptionsThatEndDoNotConnectAgainOneAfterAnother(t *testing.T) {
	t.Parallel()

	r := newRoute(t, "rabbitmq", address(t, "rabbitmq"))
	g := newGate(t, r.hostPort(t))
	way := newWay(g)
	config := rabbitMQConfig("amqp://guest:guest@" + g.addr() + "/")
	config.Connection.AmqpConfig = &amqp091.Config{Dial: way.Dial}

	sub, err := inboxamqp.NewSubscriber(config, nil)
	require.OK(t, err)

	ctx, end := context.WithCancel(t.Context())

	for range 10 {
		_, err := sub.Subscribe(ctx, r.topic)
		require.OK(t, err)
	}

	way.vanished.Store(true)
	g.set(true)
	require.Await(t, "an attempt to connect", way.attempts)
	time.Sleep(time.Second / 2) // meanwhile, the others are waiting for its outcome
	end()
	close(way.over)
	require.OK(t, sub.Close())
	require.Equal(t, "further attempts", len(way.attempts), 0)
}

func TestAQueueThatIsDeletedIsDeclaredAgain(t *testing.T) {
	t.Parallel()

	r := newRoute(t, "rabbitmq", address(t, "rabbitmq"))
	logger := watermill.NewCaptureLogger()
	sub, err := inboxamqp.NewSubscriber(rabbitMQConfig(r.addr), logger)
	require.OK(t, err)

	messages := messagesOf(t, sub, r.topic)

	r.publish("before")
	require.Await(t, "a message", messages).Ack()

	conn, err := amqp091.Dial(r.addr)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, conn.Close()) })

	channel, err := conn.Channel()
	require.OK(t, err)

	_, err = channel.QueueDelete(r.topic, false, false, false)
	require.OK(t, err)
	require.Eventually(t, "the queue is there again", func() bool {
		probe, err := conn.Channel()
		require.OK(t, err)

		queue, err := probe.QueueDeclarePassive(r.topic, true, false, false, false, nil)
		if err == nil {
			require.OK(t, probe.Close())
		}

		return err == nil && queue.Consumers == 1
	})

	r.publish("after")

	msg := require.Await(t, "a message", messages)
	require.Equal(t, "what comes", msg.UUID, "after")
	msg.Ack()

	logged := logger.Captured()[watermill.ErrorLogLevel]
	require.Equal(t, "logged errors", len(logged), 1)
	require.ErrorNames(t, logged[0].Err, "the queue was deleted")
}
