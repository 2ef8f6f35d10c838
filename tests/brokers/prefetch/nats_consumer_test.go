package prefetch_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func (r *route) jetStream(t testing.TB) natsgo.JetStreamContext {
	t.Helper()

	_, js := clients.NATS(t, r.addr, patient...)

	return js
}

func (r *route) consumer(t testing.TB) *natsgo.ConsumerInfo {
	t.Helper()

	info, err := r.jetStream(t).ConsumerInfo(r.topic, "billing")
	require.OK(t, err)

	return info
}

func TestANATSConsumerThatDoesNotFitIsAnErrorOfSubscribe(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		subscribe natsgo.SubOpt
		prefetch  int
		words     []string
	}{
		"too few may be unacked": {natsgo.MaxAckPending(10), 11, []string{"WithPrefetch(11)", "MaxAckPending", "10"}},
		"too few by default":     {natsgo.DeliverAll(), 1001, []string{"WithPrefetch(1001)", "MaxAckPending", "1000"}},
		"any number":             {natsgo.MaxAckPending(-1), 10, []string{"WithPrefetch(10)", "MaxAckPending", "limit"}},
		"one ack is for all":     {natsgo.AckAll(), 10, []string{"AckPolicy", "explicit"}},
		"no acks":                {natsgo.AckNone(), 10, []string{"AckPolicy", "explicit"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r := sharedRoute(t, "nats")
			sub, err := nats.NewSubscriber(natsConfig(r.addr, test.subscribe), nil, nats.WithPrefetch(test.prefetch))
			running.CloseLater(t, sub, err)

			_, err = sub.Subscribe(context.Background(), r.topic)
			require.ErrorNames(t, err, append(test.words, "nats:")...)
		})
	}
}

func TestASubscribeThatFailsLeavesNoConsumerInTheWayOfTheNextOne(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	subscribe := func(opts ...natsgo.SubOpt) error {
		t.Helper()

		sub, err := nats.NewSubscriber(natsConfig(r.addr, opts...), nil, nats.WithPrefetch(1001))
		running.CloseLater(t, sub, err)

		_, err = sub.Subscribe(context.Background(), r.topic)

		return err
	}

	require.ErrorNames(t, subscribe(), "MaxAckPending")
	require.OK(t, subscribe(natsgo.MaxAckPending(1001)))
}

func TestAsManyAsMaxAckPendingAreInFlight(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	r.publish(ids("m", 30)...)

	_, messages := r.subscribeNATS(t, natsConfig(r.addr, natsgo.MaxAckPending(10)), nats.WithPrefetch(10))

	held := clients.Take(t, messages, 10)

	for i := range 30 {
		held[i].Ack()

		if i < 20 {
			held = append(held, require.Await(t, "the next", messages))
		}
	}
}

// With an ordering key the subscription remains until the handlers have finished. A message that was returned before
// came again at once, until it had been delivered as often as MaxDeliver allows.
func TestMessagesThatHaveNoRoomAreReturnedOnceAtTheEnd(t *testing.T) {
	t.Parallel()

	const published = 100

	r := sharedRoute(t, "nats")
	r.publish(ids("m", published)...)

	config := natsConfig(r.addr)
	config.CloseTimeout = time.Second

	sub, messages := r.subscribeNATS(t, config, nats.WithPrefetch(8), nats.WithOrderingKey(keyOf))
	require.Await(t, "a message", messages)
	require.Eventually(t, "the server has sent all", func() bool { return r.consumer(t).NumPending == 0 })
	require.OK(t, sub.Close())
	require.Equal(t, "deliveries", r.consumer(t).Delivered.Consumer, published)
}

// late is an unmarshaler that waits until the server has sent everything.
type late struct {
	wmnats.Unmarshaler
	sent chan struct{}
}

func (l late) Unmarshal(msg *natsgo.Msg) (*message.Message, error) {
	<-l.sent

	return l.Unmarshaler.Unmarshal(msg)
}

// The client drops what waits beyond 64 MB, unless told otherwise. The server also has such a limit, beyond which it
// disconnects the client, so the messages are published while the client receives.
func TestMessagesOfAKeyComeInTheirOrderHoweverLargeTheyAre(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	config := natsConfig(r.addr, natsgo.AckWait(time.Hour))
	waits := late{&wmnats.NATSMarshaler{}, make(chan struct{})}
	config.Unmarshaler = waits

	_, messages := r.subscribeNATS(t, config, nats.WithPrefetch(8), nats.WithOrderingKey(keyOf))

	js, all := r.jetStream(t), ids("m", 80)

	for _, id := range all {
		msg, err := (&wmnats.NATSMarshaler{}).Marshal(r.topic, message.NewMessage(id, make([]byte, 900_000)))
		require.OK(t, err)
		_, err = js.PublishMsg(msg)
		require.OK(t, err)
	}

	require.Eventually(t, "the server has sent all", func() bool { return r.consumer(t).NumAckPending == len(all) })
	close(waits.sent)
	clients.RequireNext(t, messages, all...)
}

func TestMessagesOfAKeyThatAServiceGivesBackComeInTheirOrder(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	all := ids("m", 900)
	r.publish(all...)

	sub, messages := r.subscribe(t, options{prefetch: 8, ordered: true})
	require.Await(t, "a message", messages)
	require.Eventually(t, "the server has sent all", func() bool { return r.consumer(t).NumAckPending == len(all) })
	require.OK(t, sub.Close())

	_, messages = r.subscribe(t, options{prefetch: 8, ordered: true})
	clients.RequireNext(t, messages, all...)
}

// The client drops what it has received when its subscription ends, and the server gives it out again only after AckWait.
// Until then, nobody gets anything if that is as much as MaxAckPending.
//
// Each subscription ends only when the server has sent all that it may. What a busy server sends at the very moment of
// the unsubscription reaches nobody.
func TestWhatWasOnItsWayAtTheEndIsGivenBack(t *testing.T) {
	t.Parallel()

	const maxAckPending = 1000

	r := sharedRoute(t, "nats")
	all := ids("m", 2000)
	r.publish(all...)

	config := natsConfig(r.addr, natsgo.AckWait(time.Hour), natsgo.MaxAckPending(maxAckPending))
	acked := map[string]bool{}
	deliveries := 0

	for _, count := range []int{1, 100, 400} {
		passes := make(chan struct{}, count) // the other messages stay in the client
		slow := config
		slow.Unmarshaler = late{&wmnats.NATSMarshaler{}, passes}

		sub, messages := r.subscribeNATS(t, slow, nats.WithPrefetch(256))

		for range count {
			passes <- struct{}{}

			msg := require.Await(t, "a message", messages)
			require.Equal(t, "acked before", acked[msg.UUID], false)
			acked[msg.UUID] = true
			msg.Ack()
		}

		deliveries += maxAckPending + count // each ack makes room for another message
		require.Eventually(t, "the server has sent all that it may", func() bool {
			return r.consumer(t).Delivered.Consumer == uint64(deliveries)
		})

		time.AfterFunc(time.Second/2, func() { close(passes) }) // Close has to wait for them
		require.OK(t, sub.Close())
	}

	sub, err := nats.NewSubscriber(config, nil, nats.WithPrefetch(256))
	require.OK(t, err)

	w := newWorkInMemory(t)
	w.expect(slices.DeleteFunc(all, func(id string) bool { return acked[id] })...)
	w.start(sub, r.topic, nil)
	w.awaitDone()
	w.requireOnce()
	require.Equal(t, "handled events", w.doneCount(), len(w.ids))
}

// counting is an unmarshaler that counts what arrives.
type counting struct{ *atomic.Int64 }

func (c counting) Unmarshal(*natsgo.Msg) (*message.Message, error) {
	c.Add(1)

	return message.NewMessage("", nil), nil
}

// A subscriber gives messages back with a delay of 100 ms, and the server takes a little longer. A subscriber that stops
// next must not unsubscribe just then. A busy server may be later still, so the test tries again.
func TestWhatWasGivenBackJustBeforeTheEndIsStillReceived(t *testing.T) {
	t.Parallel()

	const due = 160 * time.Millisecond

	require.Eventually(t, "the closing subscriber receives the message", func() bool {
		r := sharedRoute(t, "nats")
		r.publish("m")

		previous, err := r.jetStream(t).QueueSubscribeSync(r.topic, "billing", natsgo.AckWait(time.Hour))
		require.OK(t, err)

		msg, err := previous.NextMsg(require.Patience)
		require.OK(t, err)
		require.OK(t, previous.AutoUnsubscribe(0)) // keeps the consumer

		arrived := counting{new(atomic.Int64)}
		config := natsConfig(r.addr)
		config.Unmarshaler = arrived

		sub, _ := r.subscribeNATS(t, config, nats.WithPrefetch(256))

		require.OK(t, msg.NakWithDelay(due))
		require.OK(t, sub.Close())

		return arrived.Load() > 0
	})
}

// Each message that came again was once compared with all that were there.
func TestAfterARestartALargeBacklogIsThereAgainSoon(t *testing.T) {
	t.Parallel()

	const published = 20_000

	r := sharedRoute(t, "nats")
	js := r.jetStream(t)

	for range published {
		_, err := js.PublishAsync(r.topic, nil, natsgo.StallWait(require.Patience))
		require.OK(t, err)
	}

	for range 2 {
		arrived := counting{new(atomic.Int64)}
		config := natsConfig(r.addr, natsgo.MaxAckPending(published))
		config.Unmarshaler = arrived

		sub, err := nats.NewSubscriber(config, nil, nats.WithPrefetch(256))
		require.OK(t, err)

		require.Eventually(t, "the server has time to answer", func() bool {
			_, err := sub.Subscribe(context.Background(), r.topic)

			return err == nil
		})
		require.Eventually(t, "all are there", func() bool { return arrived.Load() >= published })
		require.OK(t, sub.Close())
	}
}

func TestAConsumerThatTheServerHasLostIsMadeAgainForAllItsMembers(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	_, first := r.subscribe(t, prefetchOf(5))
	_, second := r.subscribe(t, prefetchOf(5))
	require.OK(t, r.jetStream(t).DeleteConsumer(r.topic, "billing"))

	got := map[string]int{}

	require.Eventually(t, "both get messages again", func() bool {
		r.publish("m")

		select {
		case msg := <-first:
			got["first"]++
			msg.Ack()
		case msg := <-second:
			got["second"]++
			msg.Ack()
		case <-time.After(50 * time.Millisecond):
		}

		return len(got) == 2
	})
}

func TestAConsumerThatSomebodyElseMadeIsMadeAgainWithItsSettings(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	js := r.jetStream(t)
	_, err := js.AddConsumer(r.topic, &natsgo.ConsumerConfig{
		Durable: "billing", DeliverGroup: "billing", DeliverSubject: r.topic + "_billing",
		AckPolicy: natsgo.AckExplicitPolicy, MaxAckPending: 5000, MaxDeliver: 5,
	})
	require.OK(t, err)

	_, messages := r.subscribeNATS(t, natsConfig(r.addr), nats.WithPrefetch(2000)) // more than a consumer allows by default

	require.OK(t, js.DeleteConsumer(r.topic, "billing"))
	r.publish("m")
	require.Await(t, "a message", messages).Ack()
	require.Equal(t, "MaxDeliver", r.consumer(t).Config.MaxDeliver, 5)
}

// A server that keeps its streams in memory numbers messages from 1 again after a restart.
func TestAnAckForALostStreamDoesNotCountForTheNewOne(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	r.publish("old")
	_, messages := r.subscribe(t, prefetchOf(2))
	old := require.Await(t, "a message", messages)
	js := r.jetStream(t)
	stream, err := js.StreamInfo(r.topic)
	require.OK(t, err)
	require.OK(t, js.DeleteStream(r.topic))
	_, err = js.AddStream(&stream.Config)
	require.OK(t, err)
	r.publish("new", "next")

	first := require.Await(t, "a message of the new stream", messages)
	old.Ack()
	require.Await(t, "the next, for which the ack makes room", messages).Ack()
	first.Nack()
	require.Equal(t, "what comes again", require.Await(t, "a message", messages).UUID, first.UUID)
}

func TestAConsumerThatSomebodyElseMadeAgainAndThatWouldLoseMessagesIsLeft(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	logger := watermill.NewCaptureLogger()
	sub, err := nats.NewSubscriber(natsConfig(r.addr), logger, nats.WithPrefetch(5))
	require.OK(t, err)
	messagesOf(t, sub, r.topic)

	config := r.consumer(t).Config
	config.AckPolicy, config.DeliverSubject = natsgo.AckAllPolicy, natsgo.NewInbox()
	js := r.jetStream(t)
	require.OK(t, js.DeleteConsumer(r.topic, config.Durable))

	_, err = js.AddConsumer(r.topic, &config)
	require.OK(t, err)

	require.Eventually(t, "it is refused", func() bool { return len(logger.Captured()[watermill.ErrorLogLevel]) > 0 })
	require.Eventually(t, "nobody listens", func() bool {
		info, err := js.ConsumerInfo(r.topic, config.Durable)
		require.OK(t, err)

		return !info.PushBound
	})
}

func TestAConsumerThatTheSubscriberMadeStaysWithWhatIsNotDone(t *testing.T) {
	t.Parallel()

	r := sharedRoute(t, "nats")
	config := natsConfig(r.addr, natsgo.DeliverAll()) // without ManualAck, with which Watermill's subscriber would ack messages in flight when it closes
	sub, messages := r.subscribeNATS(t, config, nats.WithPrefetch(4))
	r.publish("done", "left")

	for range 2 {
		if msg := require.Await(t, "a message", messages); msg.UUID == "done" {
			msg.Ack()
		}
	}

	require.OK(t, sub.Close())

	_, messages = r.subscribeNATS(t, config, nats.WithPrefetch(4))
	require.Equal(t, "what comes at the next start", require.Await(t, "a message", messages).UUID, "left")

	select {
	case msg := <-messages:
		t.Errorf("%s comes again", msg.UUID)
	case <-time.After(time.Second / 2):
	}
}
