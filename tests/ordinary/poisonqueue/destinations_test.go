package poisonqueue_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// localOutlet has the name of a GoChannel.
type localOutlet struct{ *outlet }

func (localOutlet) String() string { return reflect.TypeFor[gochannel.GoChannel]().String() }

// route is a handler's subscriber, and the topics that the handler sends to a GoChannel instead of a broker.
type route struct {
	subscriber string
	local      []string
}

// start returns a producer whose orders reach such a handler. Its inbox has a GoChannel even if no topic uses it.
func (r route) start(t *testing.T, db *testdb.DB, resend time.Duration, topics []string) *producer {
	t.Helper()

	p := startProducer(t, db, resend, topics)

	local, err := p.Inbox.Publisher("local", localOutlet{p.outlet})
	require.OK(t, err)

	publishers := map[string]message.Publisher{"published": p.events, "returned": p.events}
	for _, topic := range r.local {
		publishers[topic] = local
	}

	p.events = publishers["published"]
	p.addShipping(r.subscriber, publishers["returned"])

	return p
}

// addShipping sends the producer's orders to a further handler.
func (p *producer) addShipping(subscriber string, publisher message.Publisher) {
	p.orders = running.NewBroker()
	p.Router.AddHandler("shipping", "orders", named{p.orders, subscriber}, "returned", publisher, p.handle)
	require.OK(p.t, p.Router.RunHandlers(p.t.Context()))
}

func TestWhenACancelledDeliveryPublishesByItself(t *testing.T) {
	t.Parallel()

	published, returned, both := everyWay["published"], everyWay["returned"], everyWay["both"]

	for name, c := range map[string]struct {
		route  route
		atOnce []string
	}{
		"from RabbitMQ":                        {route: route{subscriber: "amqp.Subscriber"}},
		"from Kafka":                           {route: route{subscriber: "kafka.Subscriber"}},
		"from watermill-sql":                   {route: route{subscriber: "sql.Subscriber"}},
		"from an unknown source":               {route: route{subscriber: "main.wrapper"}, atOnce: both},
		"from NATS":                            {route: route{subscriber: "nats.Subscriber"}, atOnce: both},
		"from NATS to a GoChannel":             {route: route{"nats.Subscriber", both}},
		"from NATS, publishing to a GoChannel": {route: route{"nats.Subscriber", published}, atOnce: returned},
		"from NATS, returning to a GoChannel":  {route: route{"nats.Subscriber", returned}, atOnce: published},
	} {
		forEachWay(t, everyWay, name, func(t *testing.T, db *testdb.DB, topics []string) {
			var atOnce, postponed []string

			for _, topic := range topics {
				if slices.Contains(c.atOnce, topic) {
					atOnce = append(atOnce, topic+" 1")
				} else {
					postponed = append(postponed, topic+" 1")
				}
			}

			old, next := c.route.start(t, db, time.Hour, topics), c.route.start(t, db, time.Hour, topics)

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()

			acked := isAcked(context.WithValue(ctx, cancelKey{}, cancel), t, old.orders, "1")
			require.Equal(t, "outputs of the cancelled delivery", old.outlet.arrived(), atOnce)
			require.Equal(t, "acked", acked, len(postponed) == 0)

			if !acked {
				require.Equal(t, "the redelivery is acked", next.isAcked("1"), true)
				require.Equal(t, "outputs of the redelivery", next.outlet.arrived(), postponed)
			}
		})
	}
}

func TestAPostponedMessageForAGoChannel(t *testing.T) {
	t.Parallel()

	both := everyWay["both"]

	forEachWay(t, everyWay, "needs no redelivery", func(t *testing.T, db *testdb.DB, local []string) {
		p := route{"nats.Subscriber", local}.start(t, db, 300*time.Millisecond, both)
		p.commitCancelled("1")
		p.awaitOutputs("1")
	})

	forEachWay(t, everyWay, "goes out if its event keeps returning with its context", func(t *testing.T, db *testdb.DB, local []string) {
		p := route{"nats.Subscriber", local}.start(t, db, time.Hour, both)
		cancelled := p.commitCancelled("1")

		require.Eventually(t, "it is acked", func() bool { return isAcked(cancelled, t, p.orders, "1") })
		p.awaitOutputs("1")
	})
}

// decorated is a router's publisher whose calls a decorator changes.
type decorated struct {
	message.Publisher

	change func(next message.Publisher, topic string, messages []*message.Message) error
}

func (d decorated) Publish(topic string, messages ...*message.Message) error {
	return d.change(d.Publisher, topic, messages)
}

func TestADecoratorDoesNotDoublePostponedMessages(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		change func(next message.Publisher, topic string, messages []*message.Message) error
		added  []string
	}{
		"if it changes the topic": {change: func(next message.Publisher, topic string, messages []*message.Message) error {
			return next.Publish("production."+topic, messages...)
		}},
		"if it splits the call": {change: func(next message.Publisher, topic string, messages []*message.Message) error {
			return errors.Join(next.Publish(topic, messages[0]), next.Publish(topic, messages[1]))
		}},
		"if it adds a message": {added: []string{"other"}, change: func(next message.Publisher, topic string, messages []*message.Message) error {
			return next.Publish(topic, append(messages, message.NewMessageWithContext(messages[0].Context(), "other", nil))...)
		}},
	} {
		check := func(t *testing.T, p *producer, subscriber string) {
			p.Router.AddPublisherDecorators(func(next message.Publisher) (message.Publisher, error) { return decorated{next, c.change}, nil })
			p.addShipping(subscriber, p.events)

			p.commitCancelled("1")
			require.Eventually(t, "only the decorator's messages have arrived", func() bool { return slices.Equal(p.outlet.arrived(), c.added) })
			require.Equal(t, "the redelivery is acked", p.isAcked("1"), true)
			require.Equal(t, "outputs", p.outlet.arrived(), slices.Concat(c.added, p.outputsOf("1"), c.added))
		}

		ways := map[string][]string{name: {"published", "returned", "returned"}}

		forEachWay(t, ways, "for a broker", func(t *testing.T, db *testdb.DB, topics []string) {
			check(t, startProducer(t, db, time.Hour, topics), "amqp.Subscriber")
		})

		forEachWay(t, ways, "for a GoChannel", func(t *testing.T, db *testdb.DB, topics []string) {
			p := startProducer(t, db, time.Hour, topics)

			local, err := p.Inbox.Publisher("local", localOutlet{p.outlet})
			require.OK(t, err)

			p.events = local
			check(t, p, "nats.Subscriber")
		})
	}
}

func TestAResendDoesNotLoseADecoratorsSecondTopic(t *testing.T) {
	t.Parallel()

	orders := map[string][]string{"the copy first": {"audit", "returned"}, "the copy last": {"returned", "audit"}}

	forEachWay(t, orders, "before the redelivery", func(t *testing.T, db *testdb.DB, topics []string) {
		toBoth := func(next message.Publisher, _ string, messages []*message.Message) error {
			return errors.Join(next.Publish(topics[0], messages...), next.Publish(topics[1], messages...))
		}

		p := startProducer(t, db, 300*time.Millisecond, everyWay["both"])
		p.Router.AddPublisherDecorators(func(next message.Publisher) (message.Publisher, error) { return decorated{next, toBoth}, nil })
		p.addShipping("amqp.Subscriber", p.events)

		p.commitCancelled("1")
		require.Eventually(t, "the plugin has resent", func() bool { return slices.Contains(p.outlet.arrived(), "published 1") })
		require.Equal(t, "the redelivery is acked", p.isAcked("1"), true)
		require.Eventually(t, "both topics have the returned message", func() bool { return len(p.outlet.arrived()) >= 3 })
	})
}
