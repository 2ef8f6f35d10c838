package forgetting_test

import (
	"sync/atomic"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// These tests follow docs/warnings.md#when-a-refused-event-is-lost.

func TestARefusalNamesTheRiskThatTheInboxCanSee(t *testing.T) {
	t.Parallel()

	type testCase struct {
		connect client
		isRisky bool
	}

	cases := map[string]testCase{
		"MaxDeliver":  {onJetStream(natsgo.MaxDeliver(4)), true},
		"a GoChannel": {onGoChannel(gochannel.Config{}), true},
		"JetStream":   {onJetStream(), false},
	}
	if servers.Included(t, "kafka") {
		cases["a Kafka group at the newest offset"] = testCase{onKafkaGroup("newest", sarama.OffsetNewest), true}
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), c.connect)
			poisoned := s.addPoisonQueue(t)
			s.start(t, s.chargeWithoutContext)
			s.publish(t, "e1")

			require.Eventually(t, "the poison queue keeps the event", func() bool { return len(poisoned()) == 1 })
			require.Equal(t, "the line names a risk", s.Log.Errors()[0].Fields["risk"] != nil, c.isRisky)
		})
	}
}

func TestAKafkaGroupFromTheOldestOffsetGetsARefusedEventAfterARestart(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "kafka") {
		return
	}

	var calls atomic.Int32

	db, connect := testdb.OpenWithEffects(t, testdb.Default()), onKafkaGroup("oldest", sarama.OffsetOldest)

	// Without a probe, the group commits no offset before the restart.
	broken := newService(t, db, connect)
	require.Eventually(t, "the topic exists", func() bool { return broken.pub.Publish(broken.topic, message.NewMessage("e1", nil)) == nil })

	broken.router.AddMiddleware(inbox.FailuresOnly(nil), broken.Inbox.Middleware)
	broken.router.AddPlugin(broken.Inbox.Plugin)
	broken.router.AddConsumerHandler("billing", broken.topic, broken.sub, func(msg *message.Message) error {
		defer calls.Add(1)

		return broken.chargeWithoutContext(msg)
	})

	stop := running.Run(t, broken.router)
	require.Eventually(t, "the refusal", func() bool { return calls.Load() > 0 })
	stop()

	fixed := newService(t, db, connect)
	fixed.topic = broken.topic
	fixed.start(t, fixed.charge)
	db.AwaitEffects(t, "e1")
}

func TestAWaiverKeepsTheEventsOfAHiddenSubscriberThatForgets(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	waiver := inbox.WithoutWarnings("write-without-context", "read-without-context", "publish-without-context")
	s, ids := newService(t, testdb.OpenWithEffects(t, testdb.PQ), hidden(onCoreNATS), waiver), running.Numbered("e%d", 10)
	s.start(t, s.chargeWithoutContext)
	s.publish(t, ids...)

	s.AwaitEffects(t, ids...)
}
