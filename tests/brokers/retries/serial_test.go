package retries_test

import (
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/IBM/sarama"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// setup is a service's way from a preset to its handler.
type setup struct {
	mode       string // "Middleware", "AddHandler" or "Subscriber"
	prefetch   bool   // the preset has WithPrefetch(16)
	keyed      bool   // the preset has the customer as its ordering key
	partitions int32  // of Kafka's topic; one by default
	inbox      []inbox.Option
	handler    []inbox.SubscriberOption
}

func forEachBroker(t *testing.T, name string, test func(t *testing.T, server string)) {
	t.Helper()

	for _, server := range []string{"rabbitmq", "nats", "kafka"} {
		if servers.Included(t, server) {
			t.Run(name+"/"+server, func(t *testing.T) {
				t.Parallel()
				test(t, server)
			})
		}
	}
}

func (s setup) connect(t *testing.T, server, topic string) (sub message.Subscriber, pub message.Publisher) {
	t.Helper()

	preset := clients.PresetOf(t, server)
	if s.keyed {
		preset = keyedPreset(t, server)
	}

	if s.prefetch {
		preset.Prefetch = 16
	}

	if server != "kafka" {
		return preset.Subscriber(t, topic), preset.Publisher(t)
	}

	clients.CreateKafkaTopic(t, topic, max(s.partitions, 1))

	inTurns := kafka.WithClientConfig(func(c *sarama.Config) { c.Producer.Partitioner = sarama.NewRoundRobinPartitioner })
	pub, err := kafka.NewDurablePublisher(preset.URL, inTurns)
	running.CloseLater(t, pub, err)

	return preset.Subscriber(t, topic), pub
}

// work publishes events, whose customer is the first letter of their id if the setup is keyed, and waits until they are
// handled. around is the router's outermost middleware. The preset is behind a decorator.
func (s setup) work(t *testing.T, server string, ids []string, around message.HandlerMiddleware) {
	t.Helper()

	topic := clients.NewName()
	preset, publisher := s.connect(t, server, topic)

	sub, err := message.MessageTransformSubscriberDecorator(func(*message.Message) {})(preset)
	require.OK(t, err)

	db := testdb.OpenWithEffects(t, testdb.Default())
	service := fixture.New(t, db, s.inbox...)
	handle := func(msg *message.Message) error { return service.Write(msg.Context(), msg.UUID) }
	opts := append(slices.Clip(s.handler), quickly)

	router := running.NewRouter(t)
	router.AddMiddleware(around, service.Inbox.Middleware)
	router.AddPlugin(service.Inbox.Plugin)

	if s.mode == "Subscriber" {
		sub, err = service.Inbox.Subscriber("billing", sub, opts...)
		require.OK(t, err)
	}

	if s.mode == "AddHandler" {
		_, err = service.Inbox.AddConsumerHandler(router, "billing", topic, sub, handle, opts...)
		require.OK(t, err)
	} else {
		router.AddConsumerHandler("billing", topic, sub, handle)
	}

	stop := running.Run(t, router)
	defer stop()

	var events []*message.Message

	for _, id := range ids {
		msg := message.NewMessage(id, nil)
		if s.keyed {
			msg.Metadata.Set(kafka.MetadataRecordKey, id[:1])
		}

		events = append(events, msg)
	}

	require.OK(t, publisher.Publish(topic, events...))
	require.Eventually(t, "all effects", func() bool { return len(db.Effects(t)) == len(ids) })
}

// calls records the calls of a handler, and fails the first call for some events.
type calls struct {
	failOnce []string

	mu            sync.Mutex
	running, most int
	begun         []string // each event once
	succeeded     []string
}

func (c *calls) record(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (outputs []*message.Message, err error) {
		isFirst := c.begin(msg.UUID)
		defer func() { c.end(msg.UUID, err) }()

		if isFirst && slices.Contains(c.failOnce, msg.UUID) {
			return nil, errors.New("declined")
		}

		return h(msg)
	}
}

func (c *calls) begin(id string) (isFirst bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.running++
	c.most = max(c.most, c.running)

	isFirst = !slices.Contains(c.begun, id)
	if isFirst {
		c.begun = append(c.begun, id)
	}

	return isFirst
}

func (c *calls) end(id string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.running--

	if err == nil {
		c.succeeded = append(c.succeeded, id)
	}
}

func TestByDefaultAHandlerHasOneCallAtATime(t *testing.T) {
	t.Parallel()

	for _, mode := range []string{"Middleware", "AddHandler", "Subscriber"} {
		forEachBroker(t, mode, func(t *testing.T, server string) {
			ids := running.Numbered("e%d", 40)
			c := &calls{failOnce: []string{ids[1], ids[5], ids[9], ids[13]}}

			setup{mode: mode}.work(t, server, ids, c.record)

			require.Equal(t, "the most calls at once", c.most, 1)

			if mode == "Middleware" { // otherwise a failed message is stored, and later messages pass it
				require.Equal(t, "the order of the successes", c.succeeded, ids)
			}

			require.Equal(t, "the order of the first calls", c.begun, ids)
		})
	}
}

// meetInPairs lets no call go on until two calls are running.
func meetInPairs() message.HandlerMiddleware {
	partners := make(chan struct{})

	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			select {
			case partners <- struct{}{}:
			case <-partners:
			case <-msg.Context().Done():
				return nil, errors.New("no other call has come")
			}

			return h(msg)
		}
	}
}

func TestEachOptionThatAsksForConcurrencyGetsIt(t *testing.T) {
	t.Parallel()

	var (
		batching = []inbox.Option{inbox.WithBatching(8)}
		two      = []inbox.SubscriberOption{inbox.WithConcurrency(2)}
		anyOrder = []inbox.SubscriberOption{inbox.WithoutOrder()}
		byID     = []inbox.SubscriberOption{inbox.WithStoreOnFailure(), inbox.WithOrderingKey(func(msg *message.Message) string { return msg.UUID })}
	)

	for name, s := range map[string]setup{
		"WithPrefetch under Middleware":    {mode: "Middleware", prefetch: true},
		"WithPrefetch under Subscriber":    {mode: "Subscriber", prefetch: true},
		"WithBatching under Middleware":    {mode: "Middleware", inbox: batching},
		"WithBatching under Subscriber":    {mode: "Subscriber", inbox: batching},
		"WithConcurrency under AddHandler": {mode: "AddHandler", handler: two},
		"WithoutOrder under AddHandler":    {mode: "AddHandler", handler: anyOrder},
		"the inbox's key under AddHandler": {mode: "AddHandler", handler: byID},
		"a preset's key under Subscriber":  {mode: "Subscriber", keyed: true},
	} {
		forEachBroker(t, name, func(t *testing.T, server string) {
			s.work(t, server, []string{"a1", "b1"}, meetInPairs())
		})
	}
}

func TestByDefaultKafkasPartitionsRunAtOnce(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "kafka") {
		return
	}

	for _, mode := range []string{"Middleware", "AddHandler"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()

			setup{mode: mode, partitions: 2}.work(t, "kafka", []string{"a1", "b1"}, meetInPairs())
		})
	}
}

func TestASubscriberKeepsThePresetsOrderingKey(t *testing.T) {
	t.Parallel()

	forEachBroker(t, "behind a failed message", func(t *testing.T, server string) {
		ids := running.Numbered("a%d", 20)
		c := &calls{failOnce: []string{ids[0], ids[7]}}

		setup{mode: "Subscriber", keyed: true}.work(t, server, ids, c.record)

		require.Equal(t, "the order of the successes", c.succeeded, ids)
		require.Equal(t, "the most calls at once", c.most, 1)
	})
}

// Watermill's subscriber delivers one message at a time whatever its Qos says, so a Qos does not ask for concurrency.
func TestWatermillsQosAsksForNoConcurrency(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "rabbitmq") {
		return
	}

	topic := clients.NewName()
	config := wmamqp.NewDurableQueueConfig(servers.Addr(t, "rabbitmq"))
	config.Consume.Qos.PrefetchCount = 10

	sub, err := amqp.NewSubscriber(config, nil)
	require.OK(t, err)

	publisher := clients.AMQPPublisher(t, config)

	db := testdb.OpenWithEffects(t, testdb.Default())
	service := fixture.New(t, db)
	c := &calls{}

	router := running.NewRouter(t)
	router.AddMiddleware(c.record, service.Inbox.Middleware)
	router.AddConsumerHandler("billing", topic, sub, func(msg *message.Message) error { return service.Write(msg.Context(), msg.UUID) })
	stop := running.Run(t, router)

	ids := running.Numbered("e%d", 30)
	clients.Publish(t, publisher, topic, ids...)

	require.Eventually(t, "all effects", func() bool { return len(db.Effects(t)) == len(ids) })
	stop()

	require.Equal(t, "the order", c.succeeded, ids)
	require.Equal(t, "the most calls at once", c.most, 1)
}
