package managed_test

import (
	"crypto/tls"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/amqp"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// rabbit is a topic with the consumer "billing", and an administrator's connection.
type rabbit struct {
	t                 *testing.T
	url, topic, queue string
	conn              *amqp091.Connection
	admin             *amqp091.Channel
	log               *log
}

func sharedRabbit(t *testing.T) *rabbit {
	t.Helper()

	return newRabbit(t, servers.Addr(t, "rabbitmq"))
}

func newRabbit(t *testing.T, url string) *rabbit {
	t.Helper()

	conn, admin := clients.AMQP(t, url)

	topic := clients.NewName()

	return &rabbit{t: t, url: url, topic: topic, queue: topic + "_billing", conn: conn, admin: admin, log: newLog(t)}
}

// provision creates the exchange, the queue and the binding.
func (r *rabbit) provision(arguments amqp091.Table) {
	r.t.Helper()
	require.OK(r.t, r.admin.ExchangeDeclare(r.topic, "fanout", true, false, false, false, nil))

	_, err := r.admin.QueueDeclare(r.queue, true, false, false, false, arguments)
	require.OK(r.t, err)
	require.OK(r.t, r.admin.QueueBind(r.queue, "", r.topic, false, nil))
}

func (r *rabbit) isVersion3() bool {
	version, _ := r.conn.Properties["version"].(string)

	return strings.HasPrefix(version, "3.")
}

func (r *rabbit) subscriber(url string, opts ...amqp.SubscriberOption) *amqp.Subscriber {
	r.t.Helper()

	opts = append([]amqp.SubscriberOption{amqp.WithPrefetch(16)}, opts...)

	sub, err := amqp.NewDurableSubscriber(url, "billing", append(opts, amqp.WithLogger(r.log))...)
	running.CloseLater(r.t, sub, err)

	return sub
}

func (r *rabbit) publisher(url string, opts ...amqp.ClientOption) *amqp.Publisher {
	r.t.Helper()

	pub, err := amqp.NewDurablePublisher(url, opts...)
	running.CloseLater(r.t, pub, err)

	return pub
}

func (r *rabbit) publish(id string) {
	r.t.Helper()
	require.OK(r.t, r.publisher(r.url).Publish(r.topic, message.NewMessage(id, nil)))
}

// urlWith returns the administrator's URL with a change.
func (r *rabbit) urlWith(change func(*url.URL)) string {
	r.t.Helper()

	parsed, err := url.Parse(r.url)
	require.OK(r.t, err)
	change(parsed)

	return parsed.String()
}

func oneKey() amqp.SubscriberOption {
	return amqp.WithOrderingKey(func(*message.Message) string { return "customer" })
}

func TestRabbitMQPresetUsesAnExistingQueue(t *testing.T) {
	t.Parallel()

	const (
		kind, limit, single = "x-queue-type", "x-delivery-limit", "x-single-active-consumer"
		deadLetters         = "x-dead-letter-exchange"
		presetLimit         = 1<<31 - 1
	)

	for name, test := range map[string]struct {
		arguments         amqp091.Table
		ordered, version4 bool // on RabbitMQ 3, a version4 case has no warning or does not exist
		warning           string
	}{
		"classic":                   {},
		"classic with dead letters": {arguments: amqp091.Table{deadLetters: "", "x-dead-letter-routing-key": "42", "x-message-ttl": 600_000}},
		"classic with priorities":   {arguments: amqp091.Table{"x-max-priority": 5}},
		"classic with a TTL":        {arguments: amqp091.Table{"x-message-ttl": 600_000}, warning: "x-message-ttl"},
		"classic that expires":      {arguments: amqp091.Table{"x-expires": 600_000}, warning: "x-expires"},
		"classic that drops":        {arguments: amqp091.Table{"x-max-length": 9}, warning: "drops the oldest"},
		"classic that rejects":      {arguments: amqp091.Table{"x-max-length": 9, "x-overflow": "reject-publish"}},
		"plain quorum":              {arguments: amqp091.Table{kind: "quorum"}, version4: true, warning: "after 20 redeliveries"},
		"quorum without a limit":    {arguments: amqp091.Table{kind: "quorum", limit: -1}, version4: true},
		"quorum with a limit":       {arguments: amqp091.Table{kind: "quorum", limit: 3}, warning: "after 3 redeliveries"},
		"quorum with dead letters": {arguments: amqp091.Table{
			kind: "quorum", limit: 3, deadLetters: "dead", "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish",
		}},
		"the preset's":              {arguments: amqp091.Table{kind: "quorum", limit: presetLimit}},
		"the preset's, key kept":    {arguments: amqp091.Table{kind: "quorum", limit: presetLimit, single: true}, ordered: true},
		"the preset's, key removed": {arguments: amqp091.Table{kind: "quorum", limit: presetLimit, single: true}},
		"the preset's, key added":   {arguments: amqp091.Table{kind: "quorum", limit: presetLimit}, ordered: true, warning: single},
		"a refusal that is cut off": {arguments: amqp091.Table{deadLetters: strings.Repeat("d", 200)}, warning: "cannot be read"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r := sharedRabbit(t)
			if test.version4 && r.isVersion3() {
				delete(test.arguments, limit)
				test.warning = ""
			}

			r.provision(test.arguments)
			r.publish("waiting")

			var opts []amqp.SubscriberOption
			if test.ordered {
				opts = append(opts, oneKey())
			}

			sub := r.subscriber(r.url, opts...)
			require.OK(t, sub.SubscribeInitialize(r.topic))
			clients.RequireNext(t, clients.Subscribe(t, sub, r.topic), "waiting")

			if test.warning == "" {
				r.log.requireNoErrors(t)
			} else {
				require.Equal(t, "warnings", len(r.log.matching("ERROR", r.queue, test.warning)), 1)
			}
		})
	}
}

func TestRabbitMQPresetWarnsOfAnAutoDeleteQueue(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	_, err := r.admin.QueueDeclare(r.queue, true, true, false, false, nil)
	require.OK(t, err)

	clients.Subscribe(t, r.subscriber(r.url), r.topic)
	r.log.await(t, "ERROR", "auto-delete")
}

func TestRabbitMQPresetRefusesAStreamAndAnExchangeThatFilters(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	r.provision(amqp091.Table{"x-queue-type": "stream"})

	_, err := r.subscriber(r.url).Subscribe(t.Context(), r.topic)
	require.ErrorNames(t, err, r.queue, "is a stream")

	filtering := clients.NewName()
	require.OK(t, r.admin.ExchangeDeclare(filtering, "topic", true, false, false, false, nil))

	_, err = r.subscriber(r.url).Subscribe(t.Context(), filtering)
	require.ErrorNames(t, err, filtering, "fanout", "NewSubscriber")
	require.ErrorNames(t, r.publisher(r.url).Publish(filtering, message.NewMessage("m", nil)), filtering, "fanout")
}

func TestRabbitMQPresetsUseAnExchangeWithAnAlternateExchange(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	require.OK(t, r.admin.ExchangeDeclare(r.topic, "fanout", true, false, false, false, amqp091.Table{"alternate-exchange": "other"}))

	messages := clients.Subscribe(t, r.subscriber(r.url), r.topic)
	r.publish("m")
	clients.RequireNext(t, messages, "m")
}

func TestRabbitMQPresetLogsAMessageThatAnExistingLimitDrops(t *testing.T) {
	t.Parallel()

	for name, opts := range map[string][]amqp.SubscriberOption{"requeued": nil, "retried in the process": {oneKey()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r := sharedRabbit(t)
			r.provision(amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 2})
			r.publish("failing")

			messages := clients.Subscribe(t, r.subscriber(r.url, opts...), r.topic)

			for range 3 {
				msg := require.Await(t, "a delivery", messages)
				require.Equal(t, "early reports", len(r.log.matching("rabbitmq-delivery-limit")), 0)
				msg.Nack()
			}

			r.log.await(t, "ERROR", "rabbitmq-delivery-limit")
			r.publish("next")
			clients.RequireNext(t, messages, "next")

			r.publish("failing")
			clients.RequireNext(t, messages, "failing")
		})
	}
}

func TestRabbitMQPresetRestoresAQueueThatWasDeletedDuringAnOutage(t *testing.T) {
	t.Parallel()

	r, n := sharedRabbit(t), &network{}
	arguments := amqp091.Table{"x-dead-letter-exchange": "dead"}
	r.provision(arguments)

	sub := r.subscriber(r.url, amqp.WithClientConfig(func(c *amqp091.Config) { c.Dial = n.Dial }))
	messages := clients.Subscribe(t, sub, r.topic)

	n.setDown(true)
	clients.AwaitUnready(t, sub, "")
	r.publish("m")

	_, err := r.admin.QueueDelete(r.queue, false, false, false)
	require.OK(t, err)

	n.setDown(false)
	r.log.await(t, "ERROR", "Created the queue again")
	clients.AwaitReady(t, sub)
	r.publish("next")
	clients.RequireNext(t, messages, "next") // the earlier message is lost until it is republished
	r.publish("m")
	clients.RequireNext(t, messages, "m")
	r.provision(arguments) // fails unless the queue has its former arguments
}

func TestRabbitMQPresetRestoresADeletedExchangeOrBinding(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	messages := clients.Subscribe(t, r.subscriber(r.urlWith(func(u *url.URL) { u.RawQuery = "heartbeat=2" })), r.topic)
	pub := r.publisher(r.url)

	requireRestored := func(id string) {
		t.Helper()
		require.Eventually(t, "the queue is bound", func() bool { return pub.Publish(r.topic, message.NewMessage(id, nil)) == nil })
		clients.RequireNext(t, messages, id)
	}

	require.OK(t, r.admin.QueueUnbind(r.queue, "", r.topic, nil))
	requireRestored("after unbinding")

	other, err := r.admin.QueueDeclare("", false, false, true, false, nil)
	require.OK(t, err)
	require.OK(t, r.admin.QueueBind(other.Name, "", r.topic, false, nil))

	inOther := func() int {
		queue, err := r.admin.QueueDeclarePassive(other.Name, false, false, true, false, nil)
		require.OK(t, err)

		return queue.Messages
	}

	require.OK(t, r.admin.ExchangeDelete(r.topic, false, false))
	r.log.await(t, "ERROR", "Created the exchange again")
	requireRestored("after deleting")
	require.Equal(t, "messages in the other queue", inOther(), 0)

	require.OK(t, r.admin.QueueBind(other.Name, "", r.topic, false, nil))
	requireRestored("after deleting")
	require.Eventually(t, "the other queue has the republished message", func() bool { return inOther() == 1 })
}

func TestRabbitMQPublisherReportsADeletedExchange(t *testing.T) {
	t.Parallel()

	r := sharedRabbit(t)
	r.provision(nil)

	pub := r.publisher(r.url)
	require.OK(t, pub.Publish(r.topic, message.NewMessage("m", nil)))
	require.OK(t, r.admin.ExchangeDelete(r.topic, false, false))
	require.ErrorNames(t, pub.Publish(r.topic, message.NewMessage("m", nil)), "no exchange")
	require.ErrorIs(t, pub.Publish(r.topic, message.NewMessage("m", nil)), amqp.ErrNoQueue)
}

func TestRabbitMQPublisherStaysWithinTheLimitsOfItsConnection(t *testing.T) {
	t.Parallel()

	const frameMax = 8192

	r := sharedRabbit(t)
	r.provision(nil)

	var dials atomic.Int32

	pub := r.publisher(r.url, amqp.WithClientConfig(func(c *amqp091.Config) {
		c.ChannelMax, c.FrameSize = 2, frameMax
		c.Dial = func(network, addr string) (net.Conn, error) {
			dials.Add(1)

			return net.Dial(network, addr)
		}
	}))
	publish := func(key string, size int) error {
		msg := message.NewMessage("m", nil)
		msg.Metadata.Set(key, strings.Repeat("v", size))

		return pub.Publish(r.topic, msg)
	}

	require.ErrorNames(t, publish(strings.Repeat("k", 256), 1), "metadata key", "255")
	require.ErrorNames(t, publish("k", frameMax), "metadata", "frame_max")

	for range 5 {
		require.OK(t, publish("k", frameMax-100))
	}

	require.Equal(t, "connections", dials.Load(), 1)
}

func TestRabbitMQPresetsSkipNodesThatDoNotAnswer(t *testing.T) {
	t.Parallel()

	r, n := sharedRabbit(t), &network{}
	frozen := r.urlWith(func(u *url.URL) { u.Host, u.RawQuery = frozenAddr(t), "connection_timeout=200" })
	list, client := frozen+", "+r.url, amqp.WithClientConfig(func(c *amqp091.Config) { c.Dial = n.Dial })

	messages, pub := clients.Subscribe(t, r.subscriber(list, client), r.topic), r.publisher(list, client)

	n.setDown(false) // breaks the connections
	require.Eventually(t, "publishing works", func() bool { return pub.Publish(r.topic, message.NewMessage("m", nil)) == nil })
	clients.RequireNext(t, messages, "m")

	_, err := amqp.NewDurablePublisher(frozen + "," + frozen)
	require.ErrorNames(t, err, "cannot connect", "no answer within 200ms")
}

func TestRabbitMQPublishersShareADialThatCloseEnds(t *testing.T) {
	t.Parallel()

	r, n := sharedRabbit(t), &network{}
	frozen, dials := frozenAddr(t), make(chan struct{}, 100)

	var isFrozen atomic.Bool

	pub := r.publisher(r.urlWith(func(u *url.URL) { u.RawQuery = "connection_timeout=600000" }), amqp.WithClientConfig(func(c *amqp091.Config) {
		c.Dial = func(network, addr string) (net.Conn, error) {
			if isFrozen.Load() {
				dials <- struct{}{}
				addr = frozen
			}

			return n.Dial(network, addr)
		}
	}))

	isFrozen.Store(true)
	n.setDown(false)

	var publishing sync.WaitGroup

	for range 100 {
		publishing.Go(func() {
			for closed := false; !closed; {
				err := pub.Publish(r.topic, message.NewMessage("m", nil))
				closed = err == nil || strings.Contains(err.Error(), "the publisher is closed")
			}
		})
	}

	require.Await(t, "a dial", dials)

	ended := running.Go(func() error {
		defer publishing.Wait()

		return pub.Close()
	})

	require.OK(t, require.Await(t, "the end of Close and of all calls", ended))
	require.Equal(t, "further dials", len(dials), 0)
}

func TestRabbitMQPresetsRefuseTLSSettingsWithAPlainURL(t *testing.T) {
	t.Parallel()

	addr := servers.Addr(t, "rabbitmq")
	secure := amqp.WithClientConfig(func(c *amqp091.Config) { c.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS13} })

	_, err := amqp.NewDurableSubscriber(addr, "billing", secure)
	require.ErrorNames(t, err, "TLS", "amqps://")

	_, err = amqp.NewDurablePublisher(addr, secure)
	require.ErrorNames(t, err, "TLS", "amqps://")
}

func TestRabbitMQReadyFollowsTheBroker(t *testing.T) {
	t.Parallel()

	r, n := sharedRabbit(t), &network{}
	sub := r.subscriber(r.url, amqp.WithClientConfig(func(c *amqp091.Config) { c.Dial = n.Dial }))

	requireReadyFollowsTheBroker(t, sub, r.topic, n, r.log)
}
