package prefetch_test

import (
	"strings"
	"testing"

	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestNATSPresetContinuesWithAnExistingConsumer(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	r.publish("handled")

	earlier, messages := r.subscribe(t, prefetchOf(10))
	clients.RequireNext(t, messages, "handled")
	require.OK(t, earlier.Close())

	sub, err := nats.NewDurableSubscriber(r.addr, "billing")
	require.OK(t, err)

	messages = messagesOf(t, sub, r.topic)
	r.publish("new")
	clients.RequireNext(t, messages, "new")
}

func TestNATSPresetRefusesSetupsThatLoseMessages(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	_, err := r.jetStream(t).AddConsumer(r.topic, &natsgo.ConsumerConfig{Durable: "billing", AckPolicy: natsgo.AckExplicitPolicy, MaxDeliver: 3})
	require.OK(t, err)

	sub, err := nats.NewDurableSubscriber(r.addr, "billing")
	running.CloseLater(t, sub, err)

	_, err = sub.Subscribe(t.Context(), r.topic)
	require.ErrorNames(t, err, "MaxDeliver 3")

	require.OK(t, sub.SubscribeInitialize(r.topic+".placed"))
	_, err = sub.Subscribe(t.Context(), r.topic+".*")
	require.ErrorNames(t, err, "stores only", r.topic+".placed")
}

func TestNATSPresetReadsSeveralTopicsOfAnExistingStream(t *testing.T) {
	t.Parallel()

	p := directPreset(t, "nats")
	_, js := clients.NATS(t, p.URL)
	stream, _, _ := strings.Cut(p.topic, ".")

	_, err := js.AddStream(&natsgo.StreamConfig{Name: stream, Subjects: []string{stream + ".>"}})
	require.OK(t, err)

	sub := p.subscriber(t, "billing")

	for _, event := range []string{"placed", "paid"} {
		_, err := js.Publish(stream+"."+event, nil, natsgo.MsgId(event))
		require.OK(t, err)
		clients.RequireNext(t, messagesOf(t, sub, stream+"."+event), event)
	}
}
