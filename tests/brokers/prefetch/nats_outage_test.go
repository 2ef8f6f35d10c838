package prefetch_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// behindGate subscribes through a gate, and returns what counts the attempts to reconnect.
func behindGate(t *testing.T, opts ...natsgo.Option) (*route, *gate, <-chan *message.Message, <-chan struct{}) {
	t.Helper()

	r := newRoute(t, "nats", address(t, "nats"))
	g := newGate(t, r.addr[len("nats://"):])
	tried := make(chan struct{}, 1000)
	config := natsConfig("nats://" + g.addr())
	config.NatsOptions = append(opts, natsgo.CustomReconnectDelay(func(int) time.Duration {
		select {
		case tried <- struct{}{}:
		default:
		}

		return time.Millisecond
	}))

	sub, err := nats.NewSubscriber(config, nil)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, sub.Close()) })

	messages, err := sub.Subscribe(context.Background(), r.topic)
	require.OK(t, err)

	return r, g, messages, tried
}

// By default the client gives up after 60 attempts, 2 s apart, without a word.
func TestAServerThatIsAwayForLongerThanTheClientWouldWait(t *testing.T) {
	t.Parallel()

	r, g, messages, tried := behindGate(t)
	g.set(true)

	for range 100 {
		require.Await(t, "an attempt to reconnect", tried)
	}

	g.set(false)
	r.publish("m")
	require.Await(t, "a message", messages).Ack()
}

func TestASubscriptionEndsWhenTheClientHasGivenUp(t *testing.T) {
	t.Parallel()

	r, g, messages, _ := behindGate(t, natsgo.MaxReconnects(3))
	g.set(true)

	if msg := require.Await(t, "the end of the channel", messages); msg != nil {
		t.Errorf("%s came", msg.UUID)
	}

	g.set(false)

	restarted, err := nats.NewSubscriber(natsConfig("nats://"+g.addr()), nil)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, restarted.Close()) })

	messages = messagesOf(t, restarted, r.topic)
	r.publish("m")
	requireInOrder(t, messages, []string{"m"})
}
