package remedies_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

func TestWatermillsOwnNATSSubscriber(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "nats") {
		return
	}

	followInBothWirings(t, []remedy{{
		name:     "keeps the order through a restart",
		sections: []string{"docs/brokers.md#your-own-configuration", "docs/getting-started.md#check-the-broker"},
		run:      restartOnNATS,
		problem:  "in order: false",
		want:     "in order: true",
	}})
}

// restartOnNATS stops an instance that has a backlog. The last order arrives after the restart.
func restartOnNATS(t *testing.T, s *shop) string {
	const last = 20

	addr, topic := servers.Addr(t, "nats"), "orders_"+watermill.NewULID()
	js := createDurable(t, addr, topic, s.follows)

	publish := func(number int) {
		msg, err := new(wmnats.NATSMarshaler).Marshal(topic, newOrder(number))
		require.OK(t, err)

		_, err = js.PublishMsg(msg)
		require.OK(t, err)
	}

	for number := range last {
		publish(number)
	}

	// Each effect has the order's number, and how many orders were applied before it.
	start := func(in *shop, stopsAt int) (stop func()) {
		sub, err := watermillnats.NewSubscriber(wmnats.SubscriberConfig{
			URL: addr, QueueGroupPrefix: "billing", NatsOptions: []natsgo.Option{natsgo.MaxReconnects(-1)},
			JetStream: wmnats.JetStreamConfig{DurablePrefix: "billing", SubscribeOptions: []natsgo.SubOpt{natsgo.ManualAck()}},
		}, watermill.NopLogger{})
		require.OK(t, err)

		in.open()
		in.router.AddConsumerHandler("billing", topic, sub, func(msg *message.Message) error {
			if numberOf(msg) >= stopsAt {
				<-msg.Context().Done()
			}

			applied, err := in.countEffects(msg.Context())
			if err != nil {
				return err
			}

			return in.write(msg.Context(), fmt.Sprint(numberOf(msg), " after ", applied))
		})

		stopRouter := in.run()

		return func() {
			stopRouter()
			require.OK(t, sub.Close())
		}
	}

	stop := start(s.newInstance(), 2)
	s.db.AwaitEffects(t, "0 after 0", "1 after 1")
	stop()

	defer start(s, last+1)()

	publish(last)

	effects := "SELECT event FROM " + s.db.Table("effects")
	require.Eventually(t, "the last order", func() bool { return len(s.db.Lines(t, fmt.Sprintf("%s WHERE event LIKE '%d %%'", effects, last))) > 0 })

	applied, inOrder := s.db.Lines(t, effects), true
	for number := range last + 1 {
		inOrder = inOrder && slices.Contains(applied, fmt.Sprint(number, " after ", number))
	}

	return fmt.Sprint("in order: ", inOrder)
}

// createDurable creates a stream and its consumer. It sets the limit afterwards, as in CHANGELOG.md.
func createDurable(t *testing.T, addr, topic string, oneAtATime bool) natsgo.JetStreamContext {
	conn, err := natsgo.Connect(addr, watermillnats.Patiently...)
	require.OK(t, err)
	t.Cleanup(conn.Close)

	js, err := conn.JetStream(natsgo.MaxWait(require.Patience))
	require.OK(t, err)

	_, err = js.AddStream(&natsgo.StreamConfig{Name: topic})
	require.OK(t, err)

	consumer := &natsgo.ConsumerConfig{
		Durable: "billing", DeliverGroup: "billing", DeliverSubject: natsgo.NewInbox(), AckPolicy: natsgo.AckExplicitPolicy, AckWait: time.Hour,
		FilterSubject: topic,
	}
	_, err = js.AddConsumer(topic, consumer)
	require.OK(t, err)

	_, err = js.QueueSubscribeSync(topic, "another", natsgo.Durable("billing"))
	require.ErrorNames(t, err, "deliver group")

	if oneAtATime {
		consumer.MaxAckPending, consumer.AckWait = 1, 2*time.Second // the restart waits for AckWait
		_, err = js.UpdateConsumer(topic, consumer)
		require.OK(t, err)
	}

	return js
}
