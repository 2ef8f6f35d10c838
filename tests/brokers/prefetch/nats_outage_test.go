package prefetch_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// behindGate subscribes through a gate, and returns what counts the attempts to reconnect.
func behindGate(t *testing.T, opts ...natsgo.Option) (*route, *gate, <-chan *message.Message, <-chan struct{}) {
	t.Helper()

	r := sharedRoute(t, "nats")
	g := newGate(t, hostOf(r.addr))
	tried := make(chan struct{}, 1000)
	config := natsConfig("nats://" + g.addr())
	config.NatsOptions = append(opts, natsgo.CustomReconnectDelay(func(int) time.Duration {
		select {
		case tried <- struct{}{}:
		default:
		}

		return time.Millisecond
	}))

	_, messages := r.subscribeNATS(t, config)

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

	_, messages = r.subscribeNATS(t, natsConfig("nats://"+g.addr()))
	r.publish("m")
	clients.RequireNext(t, messages, "m")
}
