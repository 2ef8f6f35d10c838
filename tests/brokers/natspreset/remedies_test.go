package natspreset_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// addDocumentedConsumer adds the settings of docs/nats.md to config, and creates the consumer.
func (s *scene) addDocumentedConsumer(config natsgo.ConsumerConfig) {
	s.t.Helper()

	config.Durable = s.presetConsumer()
	config.FilterSubject = s.topic
	config.AckPolicy = natsgo.AckExplicitPolicy
	config.DeliverGroup = "workers"
	config.DeliverSubject = natsgo.NewInbox()

	s.createConsumer(config)
}

func TestAHandMadeConsumerReadsOneOfTwoSubjects(t *testing.T) {
	t.Parallel()

	s := newScene(t)
	other := s.stream + ".cancelled"
	s.addStream(natsgo.StreamConfig{Subjects: []string{s.topic, other}})
	s.addDocumentedConsumer(natsgo.ConsumerConfig{Description: "by hand"})

	s.publish("first")
	_, err := s.js.Publish(other, nil, natsgo.MsgId("other"))
	require.OK(t, err)
	s.publish("second")

	v := s.start()
	v.handle("first", "second")
	v.requireNoErrors()
	require.Equal(t, "consumers", s.state().Consumers, 1)
	require.Equal(t, "the description", s.consumer(s.presetConsumer()).Config.Description, "by hand")
}

func TestASwitchFromAnIdleDeliverNewConsumerSkipsTheHistory(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})
	s.publish("history-1", "history-2")

	old, err := s.js.SubscribeSync(s.topic, natsgo.DeliverNew())
	require.OK(t, err)

	info, err := old.ConsumerInfo()
	require.OK(t, err)
	require.Equal(t, "unprocessed messages", info.NumPending, 0)
	require.Equal(t, "unacked messages", info.NumAckPending, 0)
	require.OK(t, old.Unsubscribe())

	s.addDocumentedConsumer(natsgo.ConsumerConfig{
		DeliverPolicy: natsgo.DeliverByStartSequencePolicy,
		OptStartSeq:   info.Delivered.Stream + 1,
	})

	v := s.start()
	s.publish("new")
	v.handle("new")
	v.requireNoErrors()
}

func TestAMessageThatAnUnsafeConsumerHasLostCanBeRepublished(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})
	pub := s.publisher(s.url)
	v := s.start()

	send := func() string {
		require.OK(t, pub.Publish(s.topic, message.NewMessage("order", []byte("payload"))))
		s.publish(watermill.NewUUID()) // comes first if the stream drops the order as a duplicate

		msg := require.Await(t, "the order", v.messages)
		msg.Ack()
		require.Equal(t, "the next message", msg.UUID, "order")
		require.Await(t, "the message after the order", v.messages).Ack()

		return string(msg.Payload)
	}

	s.editConsumer(func(c *natsgo.ConsumerConfig) { c.HeadersOnly = true })
	v.awaitLog(watermill.ErrorLogLevel, "nats-unsafe-consumer")
	require.Equal(t, "the payload before the edit", send(), "")

	s.editConsumer(func(c *natsgo.ConsumerConfig) { c.HeadersOnly = false })
	require.Equal(t, "the republished payload", send(), "payload")
}

func TestASwitchOnAWorkQueueNeedsTheOldConsumerDeleted(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{Retention: natsgo.WorkQueuePolicy})
	s.addConsumer("old", s.topic)
	s.publish("handled")

	old, err := s.js.QueueSubscribeSync(s.topic, "old", natsgo.Bind(s.stream, "old"))
	require.OK(t, err)

	msg, err := old.NextMsg(require.Patience)
	require.OK(t, err)
	require.OK(t, msg.Ack())
	require.Eventually(t, "the queue is empty", func() bool { return s.state().Msgs == 0 })
	require.OK(t, old.Unsubscribe())

	_, err = s.newPresetSubscriber(s.url).Subscribe(t.Context(), s.topic)
	require.ErrorNames(t, err, "workqueue")
	require.OK(t, s.js.DeleteConsumer(s.stream, "old"))

	v := s.start()
	s.publish("new")
	v.handle("new")
	v.requireNoErrors()
}

func TestOneInstanceKeepsTheOrderAfterMissedDeliveries(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})
	s.addConsumer(s.presetConsumer(), s.topic)
	v := s.start(oneKey)

	toOther := make(chan *natsgo.Msg, 1)
	other, err := s.conn.ChanQueueSubscribe("deliver."+s.stream, s.presetConsumer(), toOther)
	require.OK(t, err)

	require.Eventually(t, "a delivery is missed", func() bool { // the server chooses a member at random
		s.publish(watermill.NewUUID())

		select {
		case msg := <-v.messages:
			msg.Ack()
		case msg := <-toOther:
			require.OK(t, msg.AckSync())
		case <-time.After(require.Patience):
			t.Fatal("no member has received the message")
		}

		return strings.Contains(strings.Join(v.lines(watermill.ErrorLogLevel), " "), "nats-missed-deliveries")
	})

	require.OK(t, other.Unsubscribe())

	later := running.Numbered("later-%d", 20)
	s.publish(later...)
	v.handle(later...)
}
