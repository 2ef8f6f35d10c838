package start_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/jetstream"
	"github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

func natsSubscriber(t *testing.T, jetStream nats.JetStreamConfig) *nats.Subscriber {
	t.Helper()

	sub, err := nats.NewSubscriber(nats.SubscriberConfig{
		URL: servers.Addr(t, "nats"), NatsOptions: watermillnats.Patiently, AckWaitTimeout: 200 * time.Millisecond, JetStream: jetStream,
	}, nil)
	running.CloseLater(t, sub, err)

	return sub
}

// wrappedOption is an option of a foreign type.
type wrappedOption struct{ natsgo.SubOpt }

// withFallback is a wrapper whose fields do not show which client it uses.
type withFallback struct {
	message.Subscriber

	Fallback message.Subscriber
}

func TestTheConsumersOfThePackageJetStream(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "nats") {
		return
	}

	conn, js := clients.NATS(t, servers.Addr(t, "nats"), watermillnats.Patiently...)

	subscriber := func(consumer jetstream.ResourceInitializer) message.Subscriber {
		sub, err := jetstream.NewSubscriber(jetstream.SubscriberConfig{Conn: conn, ResourceInitializer: consumer, Logger: watermill.NopLogger{}})
		require.OK(t, err)

		return sub
	}

	for _, ephemeral := range []jetstream.ResourceInitializer{nil, jetstream.EphemeralConsumer(), jetstream.GroupedConsumer("billing")} {
		requireEachModeRefuses(t, subscriber(ephemeral), "ephemeral-consumer", "pass jetstream.ExistingConsumer")
	}

	topic := watermill.NewShortUUID()

	_, err := js.AddStream(&natsgo.StreamConfig{Name: topic, Subjects: []string{topic}})
	require.OK(t, err)

	_, err = js.AddConsumer(topic, &natsgo.ConsumerConfig{Durable: "watermill__billing__" + topic, AckPolicy: natsgo.AckExplicitPolicy})
	require.OK(t, err)

	s := newService(t)
	s.addBilling(topic, subscriber(jetstream.ExistingConsumer(nil, "billing")))
	s.requireStarts(t)

	pub, err := jetstream.NewPublisher(jetstream.PublisherConfig{Conn: conn})
	require.OK(t, err)
	running.Publish(t, pub, topic, message.NewMessage("e1", nil))
	s.AwaitEffects(t, "e1")
}

func TestTheAcksOfWatermillNATS(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "nats") {
		return
	}

	for name, c := range map[string]struct {
		options   []natsgo.SubOpt
		isRefused bool
	}{
		"the default":            {nil, true},
		"only values":            {[]natsgo.SubOpt{natsgo.AckWait(time.Minute), nil}, true},
		"AckExplicit":            {[]natsgo.SubOpt{natsgo.DeliverAll(), natsgo.AckExplicit(), natsgo.MaxAckPending(1)}, true},
		"Bind":                   {[]natsgo.SubOpt{natsgo.Bind("orders", "billing")}, true},
		"ManualAck":              {[]natsgo.SubOpt{natsgo.ManualAck()}, false},
		"ManualAck among others": {[]natsgo.SubOpt{natsgo.AckWait(time.Minute), natsgo.ManualAck(), natsgo.AckExplicit()}, false},
		"AckNone":                {[]natsgo.SubOpt{natsgo.AckNone()}, false},
		"OrderedConsumer":        {[]natsgo.SubOpt{natsgo.OrderedConsumer()}, false},
		"a wrapped option":       {[]natsgo.SubOpt{wrappedOption{natsgo.ManualAck()}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			sub := natsSubscriber(t, nats.JetStreamConfig{SubscribeOptions: c.options})
			if c.isRefused {
				requireEachModeRefuses(t, sub, "automatic-ack", "add nats.ManualAck() to JetStream.SubscribeOptions")
			} else {
				_, err := newService(t).Inbox.Subscriber("billing", sub)
				require.OK(t, err)
			}
		})
	}

	t.Run("behind Watermill's decorator", func(t *testing.T) {
		t.Parallel()

		sub, err := message.MessageTransformSubscriberDecorator(func(*message.Message) {})(natsSubscriber(t, nats.JetStreamConfig{}))
		require.OK(t, err)
		requireEachModeRefuses(t, sub, "automatic-ack", "ManualAck")
	})

	t.Run("behind OneAtATime", func(t *testing.T) {
		t.Parallel()

		sub, err := inbox.OneAtATime(natsSubscriber(t, nats.JetStreamConfig{}))
		require.OK(t, err)
		requireEachModeRefuses(t, sub, "automatic-ack", "ManualAck")
	})

	t.Run("behind a service's wrapper", func(t *testing.T) {
		t.Parallel()

		requireEachModeRefuses(t, struct{ message.Subscriber }{natsSubscriber(t, nats.JetStreamConfig{})}, "automatic-ack", "ManualAck")
	})

	t.Run("core NATS, a wrapper with a choice and a waiver start", func(t *testing.T) {
		t.Parallel()

		_, err := newService(t).Inbox.Subscriber("billing", natsSubscriber(t, nats.JetStreamConfig{Disabled: true}))
		require.OK(t, err)

		automatic := natsSubscriber(t, nats.JetStreamConfig{})

		_, err = newService(t).Inbox.Subscriber("billing", withFallback{running.NewBroker(), automatic})
		require.OK(t, err)

		s := newService(t, inbox.WithoutWarnings("automatic-ack"))
		_, err = s.Inbox.Subscriber("billing", automatic)
		require.OK(t, err)
		s.Log.RequireWarnings(t)
	})

	t.Run("with ManualAck, an event survives its ack timeout", func(t *testing.T) {
		t.Parallel()

		s, topic := newService(t), watermill.NewShortUUID()
		sub := natsSubscriber(t, nats.JetStreamConfig{
			AutoProvision: true, SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck(), natsgo.AckWait(time.Second)},
		})

		var calls atomic.Int32

		s.router.AddConsumerHandler("billing", topic, sub, func(msg *message.Message) error {
			if calls.Add(1) == 1 { // the subscriber stops waiting, and the client would ack
				return awaitTimeout(msg)
			}

			return s.charge(msg)
		}).AddMiddleware(keepSubscribersContext, s.Inbox.Middleware)
		require.OK(t, s.start(t))

		pub, err := watermillnats.NewPublisher(nats.PublisherConfig{URL: servers.Addr(t, "nats")}, nil)
		running.CloseLater(t, pub, err)
		running.Publish(t, pub, topic, message.NewMessage("e1", nil))
		s.AwaitEffects(t, "e1")
	})
}

type subscribersContextKey struct{}

// keepSubscribersContext lets a handler see the subscriber's cancellation at once, which the inbox would delay.
func keepSubscribersContext(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		msg.SetContext(context.WithValue(msg.Context(), subscribersContextKey{}, msg.Context()))

		return h(msg)
	}
}

func awaitTimeout(msg *message.Message) error {
	ctx := msg.Context().Value(subscribersContextKey{}).(context.Context)
	<-ctx.Done()

	return ctx.Err()
}
