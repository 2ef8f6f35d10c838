package natspreset_test

import (
	"context"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestADeletedConsumerResumesAtItsFirstUnackedMessage(t *testing.T) {
	t.Parallel()

	for _, retention := range []natsgo.RetentionPolicy{natsgo.LimitsPolicy, natsgo.WorkQueuePolicy} {
		t.Run(retention.String(), func(t *testing.T) {
			t.Parallel()

			s := withStream(t, natsgo.StreamConfig{Retention: retention})

			v := s.start()
			s.publish(running.Numbered("done-%d", 20)...)
			v.handle(running.Numbered("done-%d", 20)...)
			s.awaitAcks(s.presetConsumer())

			s.publish("unacked")
			unacked := require.Await(t, "a message", v.messages)

			require.OK(t, s.js.DeleteConsumer(s.stream, s.presetConsumer()))
			s.publish("new")
			v.handle("unacked", "new")
			unacked.Ack()
			v.awaitLog(watermill.ErrorLogLevel, "was deleted")
			clients.AwaitReady(t, v)
		})
	}
}

func TestADeletedConsumerWithoutAcksKeepsItsStart(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})
	s.publish("history")

	s.createConsumer(natsgo.ConsumerConfig{
		Durable: "billing", DeliverGroup: "billing", DeliverSubject: natsgo.NewInbox(), FilterSubject: s.topic,
		DeliverPolicy: natsgo.DeliverNewPolicy, AckPolicy: natsgo.AckExplicitPolicy,
	})

	v := s.start()
	require.OK(t, s.js.DeleteConsumer(s.stream, "billing"))
	s.publish("new")
	v.handle("new")
}

func TestADeletedStreamIsLeftToTheOperator(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})

	pub, v := s.publisher(s.url), s.start()
	require.OK(t, pub.Publish(s.topic, message.NewMessage("before", nil)))
	v.handle("before")

	require.OK(t, s.js.DeleteStream(s.stream))

	for range 2 {
		require.ErrorNames(t, pub.Publish(s.topic, message.NewMessage("refused", nil)), s.stream, "deleted")
	}

	clients.AwaitUnready(t, v, "was deleted")
	v.awaitLog(watermill.ErrorLogLevel, "nats-stream-gone")

	s.addStream(natsgo.StreamConfig{}) // fails if a preset has taken the subject
	require.OK(t, pub.Publish(s.topic, message.NewMessage("first", nil), message.NewMessage("second", nil)))
	v.handle("first", "second")
	clients.AwaitReady(t, v)

	require.OK(t, v.Close())
	require.OK(t, s.js.DeleteStream(s.stream))

	restarted := s.start()
	s.publish("after the restart")
	restarted.handle("after the restart")
}

// A restore adds the stream first, and its consumers afterwards.
func TestAStreamThatReturnsWithItsConsumerIsReadFromThatConsumersPosition(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})

	v := s.start()
	config := s.consumer(s.presetConsumer()).Config
	require.OK(t, s.js.DeleteStream(s.stream))
	clients.AwaitUnready(t, v, "was deleted")

	s.addStream(natsgo.StreamConfig{})
	s.publish("handled", "unhandled")

	config.DeliverPolicy, config.OptStartSeq = natsgo.DeliverByStartSequencePolicy, 2
	s.createConsumer(config)

	v.handle("unhandled")
	clients.AwaitReady(t, v)
}

// The sequences of the new stream start at 1, so the old position would skip its first messages.
func TestAStreamThatIsReplacedBetweenTwoChecksIsReadFromItsStart(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})

	v := s.start()
	s.publish("old")
	v.handle("old")
	s.awaitAcks(s.presetConsumer())

	require.OK(t, s.js.DeleteStream(s.stream))
	s.addStream(natsgo.StreamConfig{})
	s.publish("first", "second")
	v.handle("first", "second")
	v.awaitLog(watermill.ErrorLogLevel, "oldest message")
}

func TestAConsumerThatAnOperatorReplacesIsFollowedAndLogged(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})

	v := s.start()
	require.OK(t, s.js.DeleteConsumer(s.stream, s.presetConsumer()))
	s.addConsumer(s.presetConsumer(), s.topic)
	s.publish("m")
	v.handle("m")
	v.awaitLog(watermill.ErrorLogLevel, "was replaced")
}

func TestMessagesThatExpireWhileTheServiceIsDownAreLogged(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		subjects string
		level    watermill.LogLevel
		text     string
	}{
		"the stream stores only the topic": {".placed", watermill.ErrorLogLevel, "at least 7 messages"},
		"the stream stores other subjects": {".>", watermill.InfoLogLevel, "removed unread messages"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newScene(t)
			s.addStream(natsgo.StreamConfig{Subjects: []string{s.stream + test.subjects}, MaxMsgs: 3})

			earlier := s.start()
			s.publish("handled")
			earlier.handle("handled")
			require.OK(t, earlier.Close())

			s.publish(running.Numbered("m-%d", 10)...)

			v := s.start()
			v.handle(running.Numbered("m-%d", 10)[7:]...)
			v.awaitLog(test.level, test.text)

			_, err := s.js.UpdateStream(&natsgo.StreamConfig{Name: s.stream, Subjects: []string{s.stream + test.subjects}, MaxMsgs: 100})
			require.OK(t, err)

			skipped := running.Numbered("m-%d", 7)
			s.publish(skipped...) // with the same Nats-Msg-Id, which the stream drops within its duplicate window
			s.publish("next")
			v.handle("next")

			clients.Publish(t, s.publisher(s.url), s.topic, skipped...)

			v.handle(skipped...)
		})
	}
}

func TestAPurgedBacklogIsLogged(t *testing.T) {
	t.Parallel()

	for name, subjects := range map[string]string{"the stream stores only the topic": ".placed", "the stream stores other subjects": ".>"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newScene(t)
			s.addStream(natsgo.StreamConfig{Subjects: []string{s.stream + subjects}})
			s.publish(running.Numbered("m-%d", 10)...)

			s.createConsumer(natsgo.ConsumerConfig{
				Durable: "billing", DeliverSubject: natsgo.NewInbox(), FilterSubject: s.topic, AckPolicy: natsgo.AckExplicitPolicy, MaxAckPending: 1,
			})

			v := s.start(nats.WithPrefetch(1))
			first := require.Await(t, "a message", v.messages)
			require.OK(t, s.js.PurgeStream(s.stream))
			v.awaitLog(watermill.ErrorLogLevel, "at least 9 messages")
			first.Ack()
		})
	}
}

// The test edits the consumer at its end, because the warning about that proves that a check has seen all of the traffic.
func TestRetentionThatRemovesOnlyHandledMessagesLogsNoError(t *testing.T) {
	t.Parallel()

	for name, config := range map[string]natsgo.StreamConfig{
		"limits": {MaxMsgs: 4}, "interest": {Retention: natsgo.InterestPolicy}, "work queue": {Retention: natsgo.WorkQueuePolicy},
	} {
		for _, subjects := range []string{".placed", ".>"} {
			t.Run(name+" "+subjects, func(t *testing.T) {
				t.Parallel()

				s, config := newScene(t), config
				config.Subjects = []string{s.stream + subjects}
				s.addStream(config)

				v := s.start()

				for _, id := range running.Numbered("m-%d", 20) {
					s.publish(id)
					v.handle(id)
					require.OK(t, s.conn.Publish(s.stream+".paid", nil))
				}

				s.editConsumer(func(c *natsgo.ConsumerConfig) { c.MaxAckPending = 1 })
				v.awaitLog(watermill.ErrorLogLevel, "MaxAckPending 1")
				require.OK(t, v.Close())
				require.Equal(t, "logged errors", len(v.lines(watermill.ErrorLogLevel)), 1)
			})
		}
	}
}

func (s *scene) editConsumer(edit func(*natsgo.ConsumerConfig)) {
	s.t.Helper()

	config := s.consumer(s.presetConsumer()).Config
	edit(&config)

	_, err := s.js.UpdateConsumer(s.stream, &config)
	require.OK(s.t, err)
}

func TestEditsThatCanLoseMessagesAreLogged(t *testing.T) {
	t.Parallel()

	for text, edit := range map[string]func(*natsgo.ConsumerConfig){
		"HeadersOnly":        func(c *natsgo.ConsumerConfig) { c.HeadersOnly = true },
		"InactiveThreshold":  func(c *natsgo.ConsumerConfig) { c.InactiveThreshold = require.Patience },
		"filter has changed": func(c *natsgo.ConsumerConfig) { c.FilterSubject = strings.Replace(c.FilterSubject, "placed", "*", 1) },
	} {
		t.Run(text, func(t *testing.T) {
			t.Parallel()

			s := newScene(t)
			s.addStream(natsgo.StreamConfig{Subjects: []string{s.stream + ".>"}})

			v := s.start()
			s.editConsumer(edit)
			v.awaitLog(watermill.ErrorLogLevel, text)

			if text != "filter has changed" { // after some edits of a filter, NATS 2.9.10 and 2.15.3 deliver nothing
				s.publish("m")
				v.handle("m")
			}
		})
	}
}

func TestAStreamThatNoLongerStoresTheTopicIsNotReady(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})
	s.addConsumer("billing", "") // NATS 2.9 refuses to remove a subject that a filter names

	v := s.start()

	_, err := s.js.UpdateStream(&natsgo.StreamConfig{Name: s.stream, Subjects: []string{s.stream + ".paid"}})
	require.OK(t, err)
	clients.AwaitUnready(t, v, "no longer stores the topic")

	_, err = s.js.UpdateStream(&natsgo.StreamConfig{Name: s.stream, Subjects: []string{s.topic}})
	require.OK(t, err)
	clients.AwaitReady(t, v)
}

func TestASubscriberIsNotReadyOnceItsSubscriptionHasEnded(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})

	v := s.newPresetSubscriber(s.url)
	require.OK(t, v.Ready(t.Context()))

	ctx, unsubscribe := context.WithCancel(t.Context())
	messages, err := v.Subscribe(ctx, s.topic)
	require.OK(t, err)
	require.OK(t, v.Ready(t.Context()))

	unsubscribe()
	require.Await(t, "the end of the subscription", messages)
	require.ErrorNames(t, v.Ready(t.Context()), "ended")

	require.OK(t, v.subscribe(s.topic).Ready(t.Context()))
	require.OK(t, v.Close())
	require.ErrorNames(t, v.Ready(t.Context()), "closed")
	v.requireNoErrors()
}
