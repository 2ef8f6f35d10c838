package prefetch_test

import (
	"testing"
	"time"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestNATSAnswersWithoutDelayOrConfirmationReachTheServer(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	r.publish("m")

	config := natsConfig(r.addr)
	config.NakDelay = wmnats.NewStaticDelay(0)
	config.JetStream.AckAsync = true

	_, messages := r.subscribeNATS(t, config, nats.WithPrefetch(256))
	require.Await(t, "the first delivery", messages).Nack()
	clients.RequireNext(t, messages, "m")
	require.Eventually(t, "the server has the ack", func() bool { return r.consumer(t).NumAckPending == 0 })
}

func TestANATSDeliveryAfterAGapComesAgainInOrder(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	r.addBilling(t, natsgo.NewInbox(), time.Hour)

	active := r.startInstance(t, nats.WithOrderingKey(keyOf))
	r.publish("m-first")
	clients.RequireNext(t, active.messages, "m-first")

	// The server picks a member of the group at random, so publish until the other member gets a message.
	other := r.listen(t, r.consumer(t).Config.DeliverSubject, "billing")
	r.publish("m-missed")
	require.Eventually(t, "the active instance misses a delivery", func() bool {
		select {
		case msg := <-active.messages:
			msg.Ack()
			r.publish("m-missed")
		default:
		}

		_, err := other.NextMsg(0)

		return err == nil
	})
	require.OK(t, other.Drain())
	require.Eventually(t, "the other member has left", func() bool { return !other.IsValid() })
	require.Eventually(t, "the server has the acks", func() bool { return r.consumer(t).NumAckPending == 1 })

	r.publish("m-last")
	clients.RequireNext(t, active.messages, "m-missed", "m-last")
}

func TestANATSRedeliveryOfARunningMessageIsNotAcked(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	subject := r.addBilling(t, natsgo.NewInbox(), time.Hour).Config.DeliverSubject
	messages := r.startInstance(t).messages
	copies := r.listen(t, subject, "")

	r.publish("fails")
	failing := require.Await(t, "the first delivery", messages)

	copied, err := copies.NextMsg(require.Patience)
	require.OK(t, err)
	require.OK(t, copied.Nak()) // has the same effect as the end of AckWait
	require.Eventually(t, "the server delivers it again", func() bool { return r.consumer(t).Delivered.Consumer > 1 })

	r.publish("next")
	clients.RequireNext(t, messages, "next") // so the subscriber has seen the redelivery

	failing.Nack()
	clients.RequireNext(t, messages, "fails")
}
