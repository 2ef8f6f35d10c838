package prefetch_test

import (
	"slices"
	"testing"
	"time"

	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestAHandlerThatTakesLongerThanAckWaitKeepsItsMessage(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	w := newWorkInMemory(t)
	w.expect(ids("m", 8)...)
	r.publish(w.ids...)

	config := natsConfig(r.addr, natsgo.AckWait(3*time.Second))
	config.AckWaitTimeout = 3 * time.Second

	sub, err := nats.NewSubscriber(config, nil, nats.WithPrefetch(4)) // the other messages wait for the same time
	require.OK(t, err)
	w.start(sub, r.topic, func(msg *message.Message) error {
		select {
		case <-msg.Context().Done():
			t.Errorf("the context of %s ended", msg.UUID)
		case <-time.After(10 * time.Second):
		}

		return nil
	})
	w.awaitDone()
	w.requireOnce()

	// If the server did not hear from the subscriber, it would deliver four messages four times, and the others seven times.
	// On a busy machine, some signals may be late; their messages are not passed to a handler again.
	if n := r.consumer(t).Delivered.Consumer; n > 32 {
		t.Errorf("the server has delivered 8 messages %d times", n)
	}
}

func TestAHandlerKeepsItsMessageAfterAckWaitWasLowered(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	js := r.jetStream(t)

	_, messages := r.subscribeNATS(t, natsConfig(r.addr, natsgo.AckWait(time.Minute)), nats.WithPrefetch(256))

	config := r.consumer(t).Config
	config.AckWait = time.Second
	_, err := js.UpdateConsumer(r.topic, &config)
	require.OK(t, err)

	r.publish("e1")
	msg := require.Await(t, "the message", messages)

	const several = 5 * time.Second // times AckWait

	deliveries, since := uint64(0), time.Now()

	require.Eventually(t, "the server does not deliver it again and again", func() bool {
		info, err := js.ConsumerInfo(r.topic, "billing")
		require.OK(t, err)

		if info.Delivered.Consumer != deliveries {
			deliveries, since = info.Delivered.Consumer, time.Now()
		}

		return time.Since(since) > several
	})
	msg.Ack()
}

// panicking is a NakDelay with a list that is too short.
type panicking []time.Duration

func (p panicking) WaitTime(delivered uint64) time.Duration { return p[delivered-1] }

func TestNakDelayThatPanicsDoesNotEndTheProcess(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	r.publish("e1")

	config := natsConfig(r.addr)
	config.NakDelay = panicking{time.Millisecond}

	_, messages := r.subscribeNATS(t, config)
	require.Await(t, "the first delivery", messages).Nack()
	require.Await(t, "the second", messages).Nack()
	require.Await(t, "the third", messages).Ack()
}

func TestNakDelayKeepsItsMeaning(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	w := newWorkInMemory(t)
	w.expect("good", "bad", "better")
	r.publish(w.ids...)

	config := natsConfig(r.addr)
	config.NakDelay = wmnats.NewMaxRetryDelay(300*time.Millisecond, 3)

	var times running.List[time.Time]

	sub, err := nats.NewSubscriber(config, nil, nats.WithPrefetch(256))
	require.OK(t, err)
	w.start(sub, r.topic, func(msg *message.Message) error {
		if msg.UUID != "bad" {
			return nil
		}

		times.Add(time.Now())

		return errFails
	})
	w.awaitDone("bad")
	require.Eventually(t, "the server has given it up", func() bool {
		return r.consumer(t).NumAckPending == 0 && w.runsOf("bad") == 3
	})

	for i := range 2 {
		if pause := times.All()[i+1].Sub(times.All()[i]); pause < 250*time.Millisecond {
			t.Errorf("it came again after %s", pause)
		}
	}
}

// The server adds the difference to the first BackOff to what a nack asks for.
func TestAKeyWaitsForItsNackedMessageAsLongAsBackOffSays(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	backOff := natsgo.BackOff([]time.Duration{time.Second, 5 * time.Second})

	_, messages := r.subscribeNATS(t, natsConfig(r.addr, backOff, natsgo.MaxDeliver(10)), nats.WithOrderingKey(keyOf))
	r.publish("key-1", "key-2")

	for range 2 {
		require.Await(t, "the first", messages).Nack()
	}

	clients.RequireNext(t, messages, "key-1", "key-2")
}

func TestTheMessagesOfAKeyStayInOrderWhateverSubscribersCountSays(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	config := natsConfig(r.addr)
	config.SubscribersCount = 4

	_, messages := r.subscribeNATS(t, config, nats.WithPrefetch(8), nats.WithOrderingKey(keyOf))
	all := ids("m", 100)
	r.publish(all...)
	clients.RequireNext(t, messages, all...)
}

func TestOneAtATimeANackedMessageComesAgainBeforeTheNext(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	all := ids("m", 10)
	r.publish(all...)

	_, messages := r.subscribe(t, prefetchOf(1))
	require.Await(t, "the first", messages).Nack()
	clients.RequireNext(t, messages, all...)
}

// It does not wait for the handlers that are still running.
func TestWhatWaitsBeyondTheWindowIsGivenBackAtTheEnd(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	r.publish(ids("m", 20)...)

	config := natsConfig(r.addr, natsgo.AckWait(time.Hour))
	config.CloseTimeout = time.Hour

	sub, messages := r.subscribeNATS(t, config, nats.WithPrefetch(2))

	held := require.Await(t, "a message", messages)
	require.Eventually(t, "the server has sent all", func() bool { return r.consumer(t).NumAckPending == 20 })

	closed := running.Go(sub.Close)
	defer func() {
		held.Ack()
		require.OK(t, require.Await(t, "the end of Close", closed))
	}()

	_, others := r.subscribeNATS(t, config, nats.WithPrefetch(256))

	for range 19 {
		require.Await(t, "the rest", others).Ack()
	}
}

// The subscriber could not tell the server that the handler is still running, so the server redelivers the message.
func TestAMessageThatIsInAHandlerIsNotDispatchedBesideIt(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	g := newGate(t, hostOf(r.addr))
	config := natsConfig("nats://"+g.addr(), natsgo.AckWait(time.Second))
	config.NatsOptions = append(slices.Clip(config.NatsOptions), natsgo.IgnoreDiscoveredServers())

	_, messages := r.subscribeNATS(t, config, nats.WithPrefetch(256))
	r.publish("long")

	msg := require.Await(t, "a message", messages)

	g.set(true)
	time.Sleep(2 * time.Second) // longer than AckWait
	g.set(false)
	require.Eventually(t, "the server delivers it again", func() bool { return r.consumer(t).Delivered.Consumer > 1 })

	r.publish("next")

	clients.RequireNext(t, messages, "next")
	msg.Ack()
	require.Eventually(t, "the acks count", func() bool { return r.consumer(t).AckFloor.Stream == 2 })
}
