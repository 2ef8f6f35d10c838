package prefetch_test

import (
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	inboxamqp "github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// rabbitMQQueue creates a queue whose dead letters go to a second queue. dead returns their number.
func rabbitMQQueue(t *testing.T, arguments amqp091.Table) (r *route, config wmamqp.Config, dead func() int) {
	t.Helper()

	r = sharedRoute(t, "rabbitmq")
	graves := r.topic + "-dead"
	r.topic += "-with-dead-letters"
	config = rabbitMQConfig(r.addr)
	config.Marshaler = inboxamqp.Marshaler{} // because it can read x-death and x-delivery-count
	config.Queue.Arguments = amqp091.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": graves}

	maps.Copy(config.Queue.Arguments, arguments)

	_, channel := clients.AMQP(t, r.addr)
	_, err := channel.QueueDeclare(graves, true, false, false, false, nil)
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
	w.start(sub, r.topic, failUntil(new(atomic.Bool), "m-7"))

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
	unordered := inboxamqp.WithOrderingKey(func(*message.Message) string { return "" })

	sub, messages := r.subscribeAMQP(t, config, inboxamqp.WithPrefetch(10), unordered)
	r.publish(ids("m", 10)...)

	first := require.Await(t, "a message", messages)
	time.AfterFunc(time.Second, func() { first.Ack() })
	require.OK(t, sub.Close())

	_, messages = r.subscribeAMQP(t, config, inboxamqp.WithPrefetch(10), unordered)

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

	r := sharedRoute(t, "rabbitmq")
	r.publish(ids("m", 3*prefetch)...)

	sub, messages := r.subscribe(t, prefetchOf(prefetch))
	held := clients.Take(t, messages, prefetch)

	for _, msg := range held[1:] {
		msg.Ack()
	}

	closed := running.Go(sub.Close)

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
			active, messages := r.subscribeAMQP(t, config, opts...)
			_, next := r.subscribeAMQP(t, config, opts...)
			all := ids("m", 30)
			r.publish(all[:29]...)

			require.Await(t, "the first", messages).Ack()

			second := require.Await(t, "the second", messages)
			closed := running.Go(active.Close)

			time.AfterFunc(time.Second/2, func() {
				r.publish(all[29])
				second.Nack()
			})
			require.OK(t, require.Await(t, "the end of Close", closed))

			clients.RequireNext(t, next, all[1:]...)
		})
	}
}

func TestWithNoRequeueOnNackAMessageIsADeadLetterAtOnce(t *testing.T) {
	t.Parallel()

	r, config, dead := rabbitMQQueue(t, nil)
	config.Consume.NoRequeueOnNack = true

	sub, messages := r.subscribeAMQP(t, config, inboxamqp.WithPrefetch(10))
	r.publish("bad", "good", "unfinished")

	held := map[string]*message.Message{}

	for _, msg := range clients.Take(t, messages, 3) {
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

	r := sharedRoute(t, "rabbitmq")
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

		sub, _ := r.subscribeAMQP(t, config, test.opts...)
		_, channel := clients.AMQP(t, r.addr)
		require.Eventually(t, name, func() bool {
			queue, err := channel.QueueDeclarePassive(r.topic, true, false, false, false, nil)
			require.OK(t, err)

			return queue.Messages == test.left
		})
		require.OK(t, sub.Close())
	}
}

func TestARabbitMQConfigurationThatDoesNotFitIsAnErrorOfSubscribe(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "rabbitmq")
	config := rabbitMQConfig(r.addr)
	config.Queue.Durable = false // but the queue is durable

	sub, err := inboxamqp.NewSubscriber(config, nil)
	running.CloseLater(t, sub, err)

	_, err = sub.Subscribe(context.Background(), r.topic)
	require.ErrorNames(t, err, "amqp:", r.topic, "durable")
	require.ErrorNames(t, sub.SubscribeInitialize(r.topic), "durable")

	sized := rabbitMQConfig(r.addr)
	sized.Consume.Qos.PrefetchSize = 1 << 20

	other, err := inboxamqp.NewSubscriber(sized, nil)
	running.CloseLater(t, other, err)

	_, err = other.Subscribe(context.Background(), r.topic)
	require.ErrorNames(t, err, "amqp:", "Config.Consume.Qos", "1048576")

	_, err = sub.Subscribe(context.Background(), "amq.orders") // RabbitMQ reserves names that begin with amq.
	require.ErrorNames(t, err, "amqp:", "ACCESS_REFUSED", "amq.orders")

	_, err = inboxamqp.NewSubscriber(rabbitMQConfig("amqp://guest:wrong@"+hostOf(r.addr)), nil)
	require.ErrorNames(t, err, "amqp:", "username or password")

	_, err = inboxamqp.NewSubscriber(rabbitMQConfig(r.addr+"nowhere"), nil)
	require.ErrorNames(t, err, "amqp:", "vhost")
}

// Two handlers with one queue get a part of the messages each.
func TestAConsumerWhoseQueueHasAnotherOneSaysSo(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "rabbitmq")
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

	r := sharedRoute(t, "rabbitmq")
	g := newGate(t, hostOf(r.addr))

	config := rabbitMQConfig("amqp://guest:guest@" + g.addr() + "/")
	config.Connection.AmqpConfig = &amqp091.Config{Recovery: &amqp091.Recovery{ // the client shall not reconnect, too
		ReconnectionConfig: &amqp091.ReconnectionConfig{MaxRetryCount: 1, RetryInterval: time.Hour},
	}}

	_, messages := r.subscribeAMQP(t, config, inboxamqp.WithPrefetch(256))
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

			r := sharedRoute(t, "rabbitmq")
			g := newGate(t, hostOf(r.addr))
			config := rabbitMQConfig("amqp://" + g.addr() + "/")
			config.Connection.AmqpConfig = &amqp091.Config{SASL: []amqp091.Authentication{credentials}}

			_, messages := r.subscribeAMQP(t, config)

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

	config := rabbitMQConfig(servers.Addr(t, "rabbitmq"))
	config.Connection.AmqpConfig = &amqp091.Config{Properties: amqp091.Table{"connection_name": "billing"}}

	sub, err := inboxamqp.NewSubscriber(config, nil)
	require.OK(t, err)
	require.OK(t, sub.Close())
	require.Equal(t, "properties", config.Connection.AmqpConfig.Properties, amqp091.Table{"connection_name": "billing"})
}

// Each attempt to connect to a host that has vanished takes half a minute.
func TestSubscriptionsThatEndDoNotConnectAgainOneAfterAnother(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "rabbitmq")
	g := newGate(t, hostOf(r.addr))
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

	r := sharedRoute(t, "rabbitmq")
	logger := watermill.NewCaptureLogger()
	sub, err := inboxamqp.NewSubscriber(rabbitMQConfig(r.addr), logger)
	require.OK(t, err)

	messages := messagesOf(t, sub, r.topic)

	r.publish("before")
	require.Await(t, "a message", messages).Ack()

	conn, channel := clients.AMQP(t, r.addr)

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

	clients.RequireNext(t, messages, "after")

	logged := logger.Captured()[watermill.ErrorLogLevel]
	require.Equal(t, "logged errors", len(logged), 1)
	require.ErrorNames(t, logged[0].Err, "the queue was deleted")
}
