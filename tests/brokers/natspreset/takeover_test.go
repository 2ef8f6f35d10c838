package natspreset_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// newWatermill returns Watermill's subscriber for the durable "billing".
func (s *scene) newWatermill(opts ...natsgo.SubOpt) *wmnats.Subscriber {
	s.t.Helper()

	old, err := wmnats.NewSubscriber(wmnats.SubscriberConfig{
		URL: s.url, QueueGroupPrefix: "billing", Unmarshaler: nats.Unmarshaler{},
		JetStream: wmnats.JetStreamConfig{DurablePrefix: "billing", SubscribeOptions: opts},
	}, nil)
	require.OK(s.t, err)
	s.t.Cleanup(func() { _ = old.Close() })

	return old
}

// runWatermill lets Watermill's subscriber handle 20 events as the durable "billing", and leaves it running.
func (s *scene) runWatermill(topic string, opts ...natsgo.SubOpt) *wmnats.Subscriber {
	s.t.Helper()

	old := s.newWatermill(opts...)

	messages, err := old.Subscribe(s.t.Context(), topic)
	require.OK(s.t, err)

	s.publish(running.Numbered("old-%d", 20)...)
	clients.RequireNext(s.t, messages, running.Numbered("old-%d", 20)...)
	s.awaitAcks("billing")

	return old
}

func (s *scene) stopWatermill(old *wmnats.Subscriber) {
	s.t.Helper()
	require.OK(s.t, old.Close())
	require.Eventually(s.t, "the old version has left", func() bool {
		info, err := s.js.ConsumerInfo(s.stream, "billing")

		return err != nil || !info.PushBound
	})
}

func TestADurableThatDeliversExactlyTheTopicIsAdopted(t *testing.T) {
	t.Parallel()

	for name, filter := range map[string]string{"without a filter": "", "with a wildcard filter": ".*"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := withStream(t, natsgo.StreamConfig{})

			oldTopic := s.topic
			if filter != "" {
				filter = s.stream + filter
				oldTopic = filter
			}

			s.addConsumer("billing", filter)
			s.stopWatermill(s.runWatermill(oldTopic))
			s.publish("during the deploy")

			v := s.start()
			v.handle("during the deploy")
			v.requireNoErrors()
		})
	}
}

func TestADurableThatCannotBeAdoptedIsRefusedWithAWayOut(t *testing.T) {
	t.Parallel()

	s := newScene(t)
	s.addStream(natsgo.StreamConfig{Subjects: []string{s.stream + ".>"}})
	s.addConsumer("billing", "")
	s.stopWatermill(s.runWatermill(s.topic))
	s.publish("during the deploy")

	v := s.newPresetSubscriber(s.url)
	_, err := v.Subscribe(t.Context(), s.topic)
	require.ErrorNames(t, err, `consumer "billing"`, s.stream+".>", s.presetConsumer(), "start sequence 21")
	require.ErrorNames(t, err, "explicit acks", "NewInbox()")

	s.createConsumer(natsgo.ConsumerConfig{
		Durable: s.presetConsumer(), DeliverGroup: "billing", DeliverSubject: natsgo.NewInbox(), FilterSubject: s.topic,
		DeliverPolicy: natsgo.DeliverByStartSequencePolicy, OptStartSeq: 21, AckPolicy: natsgo.AckExplicitPolicy,
	})
	v.subscribe(s.topic).handle("during the deploy")
}

func TestAPullConsumerIsRefused(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})

	s.createConsumer(natsgo.ConsumerConfig{Durable: "billing", AckPolicy: natsgo.AckExplicitPolicy})

	_, err := s.newPresetSubscriber(s.url).Subscribe(t.Context(), s.topic)
	require.ErrorNames(t, err, "pull consumer", s.presetConsumer())
}

// The preset's own consumer wins over a durable without a filter, which the preset would otherwise continue.
func TestThePresetsConsumerKeepsItsPositionBesideADurable(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})
	s.publish("handled")

	earlier := s.start()
	earlier.handle("handled")
	require.OK(t, earlier.Close())

	s.addConsumer("billing", "")
	s.publish("new")
	s.start().handle("new")
}

func TestADurableOfAnotherTopicIsLeftAlone(t *testing.T) {
	t.Parallel()

	s := newScene(t)
	s.addStream(natsgo.StreamConfig{Subjects: []string{s.stream + ".>"}})
	s.addConsumer("billing", s.stream+".paid")
	s.publish("first", "second")

	v := s.start()
	v.handle("first", "second")
	v.awaitLog(watermill.InfoLogLevel, "messages:2")
	v.requireNoErrors()
}

// Watermill's subscriber deletes the durable that it has created when it stops.
func TestARollingDeployFromWatermillNeitherRepeatsNorLosesEvents(t *testing.T) {
	t.Parallel()

	for name, policy := range map[string]natsgo.SubOpt{"DeliverAll": natsgo.DeliverAll(), "DeliverNew": natsgo.DeliverNew()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := withStream(t, natsgo.StreamConfig{})

			old := s.runWatermill(s.topic, policy)
			v := s.start()
			created := s.consumer("billing").Created

			require.OK(t, old.Close())
			require.Eventually(t, "the old version has deleted the durable", func() bool {
				info, err := s.js.ConsumerInfo(s.stream, "billing")

				return err != nil || info.Created.After(created)
			})

			s.publish("during the deploy")
			v.handle("during the deploy")
			v.awaitLog(watermill.InfoLogLevel, "acked position")
			v.requireNoErrors()
			require.OK(t, v.Close())

			s.publish("after a restart")
			s.start().handle("after a restart")
		})
	}
}

// NATS 2.9 updates no consumer that has a start time.
func TestAConsumerWithAStartTimeIsRead(t *testing.T) {
	t.Parallel()

	requireWarningOnlyOn29 := func(s *scene, v *presetSubscriber) {
		if strings.HasPrefix(s.conn.ConnectedServerVersion(), "2.9.") {
			v.awaitLog(watermill.ErrorLogLevel, "nats-shared-order")
		} else {
			v.requireNoErrors()
		}
	}

	t.Run("after the takeover of a DeliverNew durable on an empty stream", func(t *testing.T) {
		t.Parallel()

		s := withStream(t, natsgo.StreamConfig{})
		old := s.newWatermill(natsgo.DeliverNew())
		clients.Subscribe(t, old, s.topic)

		first := s.start(oneKey)
		require.OK(t, old.Close())
		require.Eventually(t, "the successor exists", func() bool {
			info, err := s.js.ConsumerInfo(s.stream, "billing")

			return err == nil && info.Config.OptStartTime != nil
		})

		s.publish("e1", "e2", "e3")
		first.handle("e1", "e2", "e3")
		requireWarningOnlyOn29(s, first)
		s.awaitAcks("billing")
		require.OK(t, first.Close())

		s.publish("after a restart")
		s.start(oneKey).handle("after a restart")
	})

	t.Run("if an operator has created it", func(t *testing.T) {
		t.Parallel()

		s := withStream(t, natsgo.StreamConfig{})
		s.createConsumer(natsgo.ConsumerConfig{
			Durable: s.presetConsumer(), DeliverGroup: "billing", DeliverSubject: natsgo.NewInbox(), FilterSubject: s.topic,
			DeliverPolicy: natsgo.DeliverByStartTimePolicy, OptStartTime: new(time.Now().Add(-time.Hour)),
			AckPolicy: natsgo.AckExplicitPolicy,
		})
		s.publish("e1", "e2", "e3")

		v := s.start(oneKey)
		v.handle("e1", "e2", "e3")
		requireWarningOnlyOn29(s, v)
	})
}

// These streams remove messages that no consumer waits for, or refuse a second consumer of a subject.
func TestATakeoverKeepsTheMessagesOfAnyRetentionPolicy(t *testing.T) {
	t.Parallel()

	for _, retention := range []natsgo.RetentionPolicy{natsgo.InterestPolicy, natsgo.WorkQueuePolicy} {
		t.Run(retention.String(), func(t *testing.T) {
			t.Parallel()

			s := withStream(t, natsgo.StreamConfig{Retention: retention})
			d := s.deploy(oldVersion{group: "billing"}, false)
			d.run("+old1, +new1, -old1, +new2")
			require.Equal(t, "events that a new instance has repeated", d.repeated(isAny), nil)

			for _, v := range d.started {
				v.requireNoErrors()
			}
		})
	}
}

func TestAGroupedConsumerThatNobodyReadsIsNotAwaitedForEver(t *testing.T) {
	t.Parallel()

	s := newScene(t)
	s.topic = s.stream
	s.addStream(natsgo.StreamConfig{})
	s.publish("handled", "new")

	s.createConsumer(natsgo.ConsumerConfig{
		Name: "watermill__billing__" + s.topic, AckPolicy: natsgo.AckExplicitPolicy, InactiveThreshold: 10 * require.Patience,
		DeliverPolicy: natsgo.DeliverByStartSequencePolicy, OptStartSeq: 2,
	})

	v := s.start()
	v.handle("new")
	v.awaitLog(watermill.InfoLogLevel, "takes over")
	v.requireNoErrors()
}

// The consumer is that of "Existing durables" in docs/nats.md.
func TestAHandMadeConsumerKeepsTheOrderAcrossInstances(t *testing.T) {
	t.Parallel()

	s := withStream(t, natsgo.StreamConfig{})
	s.publish("handled by the old version")

	s.createConsumer(natsgo.ConsumerConfig{
		Durable: s.presetConsumer(), DeliverGroup: "billing", DeliverSubject: natsgo.NewInbox(), FilterSubject: s.topic,
		DeliverPolicy: natsgo.DeliverByStartSequencePolicy, OptStartSeq: 2, AckPolicy: natsgo.AckExplicitPolicy,
	})

	active := s.start(oneKey)
	s.publish("first")
	active.handle("first")

	standby := s.start(oneKey)
	events := running.Numbered("new-%d", 40)
	s.publish(events...)

	active.handle(events...)

	active.requireNoErrors()
	standby.requireNoErrors()
}
