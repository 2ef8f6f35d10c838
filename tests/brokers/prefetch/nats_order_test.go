package prefetch_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func (r *route) subscribeInOrder(t *testing.T, config wmnats.SubscriberConfig, opts ...nats.SubscriberOption) (
	*nats.Subscriber, <-chan *message.Message,
) {
	t.Helper()

	return r.subscribeNATS(t, config, append([]nats.SubscriberOption{nats.WithOrderingKey(keyOf)}, opts...)...)
}

// takeUnacked lets a client without signs of progress receive the next n messages, and then disconnects it like a crash.
func (r *route) takeUnacked(t *testing.T, n int, ackWait time.Duration) []*natsgo.Msg {
	t.Helper()

	info := r.addBilling(t, r.topic+"_billing", ackWait)
	conn, _ := clients.NATS(t, r.addr, patient...)

	received := make(chan *natsgo.Msg, 2*n)
	sub, err := conn.ChanQueueSubscribe(info.Config.DeliverSubject, "billing", received)
	require.OK(t, err)

	taken := make([]*natsgo.Msg, n)
	for i := range taken {
		taken[i] = require.Await(t, "a message", received)
	}

	require.OK(t, sub.Unsubscribe())
	require.Eventually(t, "the server has no subscriber", func() bool { return !r.consumer(t).PushBound })

	return taken
}

// slowUnmarshaler maps the id of a message to a function that waits before the message is unmarshaled.
type slowUnmarshaler map[string]func()

func (s slowUnmarshaler) Unmarshal(msg *natsgo.Msg) (*message.Message, error) {
	if wait, ok := s[string(msg.Data)]; ok {
		wait()
	}

	return (&wmnats.NATSMarshaler{}).Unmarshal(msg)
}

func TestANATSKeyKeepsItsOrderAcrossAnInterruption(t *testing.T) {
	t.Parallel()

	const delay = 2 * time.Second // long enough for the newer messages to arrive first

	all := ids("m", 20)
	older, newer := all[:10], all[10:]

	t.Run("a restart while the first message waits for its NakDelay", func(t *testing.T) {
		t.Parallel()

		r := sharedRoute(t, "nats")
		r.publish(older...)

		config := natsConfig(r.addr)
		config.NakDelay = wmnats.NewStaticDelay(delay)

		sub, messages := r.subscribeInOrder(t, config)
		first := require.Await(t, "a message", messages)
		require.Eventually(t, "the server has sent all", func() bool { return r.consumer(t).NumAckPending == len(older) })
		first.Nack()
		require.OK(t, sub.Close())

		r.publish(newer...)
		_, messages = r.subscribeInOrder(t, config)
		clients.RequireNext(t, messages, all...)
	})

	for name, prefetch := range map[string]int{"a crash": 16, "a crash, one message at a time": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r := sharedRoute(t, "nats")
			r.publish(older...)
			r.takeUnacked(t, len(older), delay)
			r.publish(newer...)

			_, messages := r.subscribeInOrder(t, natsConfig(r.addr), nats.WithPrefetch(prefetch))
			clients.RequireNext(t, messages, all...)
		})
	}

	t.Run("a crash, and the last redelivery is slow to unmarshal", func(t *testing.T) {
		t.Parallel()

		r := sharedRoute(t, "nats")
		r.publish(all[0])
		r.takeUnacked(t, 1, delay)
		r.publish(all[1:]...)

		config := natsConfig(r.addr)
		config.Unmarshaler = slowUnmarshaler{all[0]: func() { time.Sleep(time.Second) }} // several lookups of the consumer

		_, messages := r.subscribeInOrder(t, config)
		clients.RequireNext(t, messages, all...)
	})

	t.Run("a connection that loses messages in transit", func(t *testing.T) {
		t.Parallel()

		r := sharedRoute(t, "nats")
		g := newGate(t, hostOf(r.addr))
		_, messages := r.subscribeInOrder(t, natsConfig("nats://"+g.addr(), natsgo.AckWait(delay)))

		r.publish(older[:5]...)
		requireInOrderApartFromRepeats(t, messages, older[:5])
		require.Eventually(t, "the server has the acks", func() bool { return r.consumer(t).NumAckPending == 0 })

		r.loseInTransit(t, g, older[5:], newer)
		requireInOrderApartFromRepeats(t, messages, all[5:])
	})

	t.Run("a connection that loses messages while the client has unread messages", func(t *testing.T) {
		t.Parallel()

		r := sharedRoute(t, "nats")
		g := newGate(t, hostOf(r.addr))
		blocked, unblock := context.WithCancel(t.Context())
		config := natsConfig("nats://"+g.addr(), natsgo.AckWait(delay))
		config.Unmarshaler = slowUnmarshaler{all[0]: func() { <-blocked.Done() }}

		defer unblock()

		_, messages := r.subscribeInOrder(t, config)

		r.publish(older[:5]...)
		require.Eventually(t, "the server has sent all", func() bool { return r.consumer(t).NumPending == 0 })
		r.loseInTransit(t, g, older[5:], newer)
		require.Eventually(t, "the client has reconnected", func() bool { return r.consumer(t).NumPending == 0 })
		unblock()
		requireInOrderApartFromRepeats(t, messages, all)
	})

	t.Run("a new subscription while the old subscription still unmarshals a message", func(t *testing.T) {
		t.Parallel()

		r := sharedRoute(t, "nats")
		g := newGate(t, hostOf(r.addr))
		unmarshaling, began := context.WithCancel(t.Context())
		blocked, unblock := context.WithCancel(t.Context())
		config := natsConfig("nats://" + g.addr())
		config.Unmarshaler = slowUnmarshaler{all[0]: func() {
			began()
			<-blocked.Done()
			time.Sleep(time.Second) // several lookups of the consumer
		}}

		defer unblock()

		_, messages := r.subscribeInOrder(t, config)

		r.publish(all[0])
		require.Await(t, "the first message", unmarshaling.Done())

		// The server drops the client's second subscription, which is for the consumer; the first is for replies.
		g.sendAsClient("UNSUB 2\r\n")
		r.publish(all[1:]...)
		require.Eventually(t, "the client has subscribed again", func() bool { return r.consumer(t).NumPending == 0 })
		unblock()
		clients.RequireNext(t, messages, all...)
	})
}

// The server repeats a message of which it has heard nothing within AckWait. The preset drops the repeat only while the
// first delivery is unfinished, so a repeat that crosses the ack reaches the handler.
func TestANATSRedeliveryThatCrossesTheAckRepeatsTheMessage(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	r.publish("m-1", "m-2", "m-3")

	beforeRedelivery, afterRedelivery := context.WithCancel(t.Context())
	beforeAck, afterAck := context.WithCancel(t.Context())

	// The client cannot report m-2 as in progress while it is stuck at m-1, and reads the repeat of m-2 only after m-3.
	config := natsConfig(r.addr, natsgo.AckWait(2*time.Second))
	config.Unmarshaler = slowUnmarshaler{
		"m-1": func() { <-beforeRedelivery.Done() },
		"m-3": func() { <-beforeAck.Done() },
	}

	defer afterRedelivery()
	defer afterAck()

	_, messages := r.subscribeNATS(t, config, nats.WithPrefetch(256))
	require.Eventually(t, "the server repeats m-2", func() bool { return r.consumer(t).NumRedelivered >= 2 })
	afterRedelivery()

	require.Await(t, "the first of m-1 and m-2", messages).Ack()
	require.Await(t, "the second of m-1 and m-2", messages).Ack()
	require.Eventually(t, "the server has both acks", func() bool { return r.consumer(t).NumAckPending == 1 })
	afterAck()

	for {
		msg := require.Await(t, "the repeat of m-2", messages)
		msg.Ack()

		if msg.UUID == "m-2" {
			require.Equal(t, "its mark as a redelivery", msg.Metadata.Get(nats.MetadataRedelivered), "true")

			return
		}
	}
}

// requireInOrderApartFromRepeats is clients.RequireNext for a consumer whose short AckWait can expire before an ack. It skips
// the redelivery of a message that is no longer expected, as the inbox skips a duplicate.
func requireInOrderApartFromRepeats(t *testing.T, messages <-chan *message.Message, ids []string) {
	t.Helper()

	for next := 0; next < len(ids); {
		msg := require.Await(t, "a message", messages)

		isRepeat := msg.Metadata.Get(nats.MetadataRedelivered) == "true" && !slices.Contains(ids[next:], msg.UUID)
		if !isRepeat {
			require.Equal(t, "what comes next", msg.UUID, ids[next])

			next++
		}

		msg.Ack()
	}
}

// loseInTransit publishes messages that the gate drops, cuts the connection, and publishes later before the client can reconnect.
func (r *route) loseInTransit(t *testing.T, g *gate, lost, later []string) {
	t.Helper()

	g.dropping.Store(true)
	r.publish(lost...)
	require.Eventually(t, "the server has sent all", func() bool { return r.consumer(t).NumPending == 0 })
	g.set(true)
	require.Eventually(t, "the server has no subscriber", func() bool { return !r.consumer(t).PushBound })

	r.publish(later...)
	g.dropping.Store(false)
	g.set(false)
}

func TestANATSKeyDoesNotWaitForEver(t *testing.T) {
	t.Parallel()

	t.Run("for a message whose redelivery is far off", func(t *testing.T) {
		t.Parallel()

		r := sharedRoute(t, "nats")
		r.publish("m-0")
		require.OK(t, r.takeUnacked(t, 1, time.Minute)[0].NakWithDelay(time.Hour, natsgo.AckWait(require.Patience)))

		// A short AckWait shortens the subscriber's wait. Set before the server has the nak, it could redeliver m-0.
		config := r.consumer(t).Config
		config.AckWait = time.Second
		_, err := r.jetStream(t).UpdateConsumer(r.topic, &config)
		require.OK(t, err)

		r.publish("m-1")

		logs := fixture.NewLog()
		_, messages := r.subscribeInOrder(t, natsConfig(r.addr), nats.WithLogger(logs))
		clients.RequireNext(t, messages, "m-1")

		// The subscriber releases the message before it logs.
		require.Eventually(t, "logs the lost order", func() bool { return len(logs.Lines(watermill.InfoLogLevel, "not redelivered in time")) > 0 })
	})

	// Each member would wait for the other's messages, for longer than the test does.
	t.Run("for the messages of other members", func(t *testing.T) {
		t.Parallel()

		r := sharedRoute(t, "nats")
		config := natsConfig(r.addr, natsgo.AckWait(time.Hour))
		config.CloseTimeout = time.Millisecond

		logs := watermill.NewCaptureLogger()
		_, first := r.subscribeInOrder(t, config, nats.WithLogger(logs))
		_, second := r.subscribeInOrder(t, config, nats.WithLogger(logs))

		r.publish(ids("m", 100)...)
		require.Await(t, "a message of the first member", first)
		require.Await(t, "a message of the second member", second)

		for _, line := range logs.Captured()[watermill.InfoLogLevel] {
			require.Equal(t, "gave up waiting", strings.Contains(line.Msg, "not redelivered in time"), false)
		}
	})
}

func TestASecondNATSMember(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		option nats.SubscriberOption
		errors int
	}{
		"is logged once by a subscription with an ordering key": {nats.WithOrderingKey(keyOf), 1},
		"is not logged by a subscription with a prefetch of 1":  {nats.WithPrefetch(1), 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r, logs := sharedRoute(t, "nats"), watermill.NewCaptureLogger()
			sub, err := nats.NewSubscriber(natsConfig(r.addr), logs, c.option)
			require.OK(t, err)

			first := messagesOf(t, sub, r.topic)
			_, second := r.subscribeInOrder(t, natsConfig(r.addr))

			all := ids("m", 100) // the server picks a member at random for each
			r.publish(all...)

			for range all {
				fromEither(t, first, second).Ack()
			}

			logged := logs.Captured()[watermill.ErrorLogLevel]
			require.Equal(t, "errors", len(logged), c.errors)

			for _, line := range logged {
				require.Equal(t, "the line", fixture.Matches(line, "WithOrderingKey", "one instance"), true)
			}
		})
	}
}
