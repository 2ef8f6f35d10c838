// Package pubsub_test runs Watermill's universal Pub/Sub suite with an inbox between the broker and the reader, in both
// of the inbox's modes. Everything that the suite expects of a Pub/Sub must still be true. In addition, each message
// must be delivered exactly once, although everything is published twice.
package pubsub_test

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"
	"go.uber.org/goleak"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	running.SetParallel(4)
	goleak.VerifyTestMain(leaks.Patient(m, leaks.OfBrokerClients()...), leaks.OfBrokerClients()...)
}

// database returns a database for one run of the suite, which may run all of its tests at once, with 50 subscribers in
// each.
func database(t *testing.T, engine testdb.Engine) *testdb.DB {
	t.Helper()

	db := testdb.Open(t, engine)
	db.SetMaxOpenConns(30) // the server allows 500, for all runs together
	db.SetMaxIdleConns(10)

	return db
}

// mode is a way to put an inbox between a broker and its readers.
type mode struct {
	// start creates an inbox for one run of the suite.
	start func(t *testing.T) between
	// ordered means that a reader receives one message at a time, in the broker's order if there is one.
	ordered bool
}

// between puts the inbox behind a broker's subscriber. Subscribers with the same consumer are one reader to the inbox.
// An empty consumer is for brokers that deliver every message to each subscriber; then each subscriber is its own
// consumer.
type between func(t *testing.T, sub message.Subscriber, consumer string) message.Subscriber

// pubSub is a broker with an inbox, in the form that the suite needs.
type pubSub struct {
	features tests.Features
	create   tests.PubSubConstructor
	grouped  tests.ConsumerGroupPubSubConstructor // nil if the broker has no groups
}

// The other tests run the suite for each broker and for each mode. With .ci/run scenarios:exhaustive, this runs it for the rest of their
// combinations.
func TestOtherCombinations(t *testing.T) {
	t.Parallel()

	if !running.All() {
		return
	}

	for name, start := range map[string]func(t *testing.T) pubSub{
		"GoChannel":       func(t *testing.T) pubSub { return goChannel(t, sameTransaction, false) },
		"GoChannelStored": func(t *testing.T) pubSub { return goChannel(t, stored(testdb.PQ), false) },
		"Kafka":           func(t *testing.T) pubSub { return kafkaGroups(t, sameTransaction) },
		"NATSStored":      func(t *testing.T) pubSub { return natsJetStream(t, storedFromQueues(testdb.PQ)) },
		"RabbitMQ":        func(t *testing.T) pubSub { return rabbitMQ(t, sameTransaction) },
		"RabbitMQInOrder": func(t *testing.T) pubSub { return rabbitMQ(t, storedInOrder(testdb.PQ)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			start(t).test(t)
		})
	}
}

func (p pubSub) test(t *testing.T) {
	t.Helper()

	tests.TestPubSub(t, p.features, p.create, p.grouped)

	if p.features.Persistent {
		p.testClosing(t)
	}
}

// testClosing runs the two tests that the suite leaves out for a Pub/Sub with exactly-once delivery.
func (p pubSub) testClosing(t *testing.T) {
	t.Helper()

	p.features.ExactlyOnceDelivery = false

	for name, test := range map[string]func(*testing.T, tests.TestContext, tests.PubSubConstructor){
		"TestContinueAfterSubscribeClose/at_least_once": tests.TestContinueAfterSubscribeClose,
		"TestConcurrentClose/at_least_once":             tests.TestConcurrentClose,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, tests.TestContext{TestID: tests.NewTestID(), Features: p.features}, p.create)
		})
	}
}

// inGroup gives each test of the suite its own group, so that tests do not cause rebalances in each other's groups.
func inGroup(create tests.ConsumerGroupPubSubConstructor) tests.PubSubConstructor {
	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		t.Helper()

		return create(t, t.Name())
	}
}

func withoutGroup(create tests.ConsumerGroupPubSubConstructor) tests.PubSubConstructor {
	return func(t *testing.T) (message.Publisher, message.Subscriber) {
		t.Helper()

		return create(t, "")
	}
}

// connected returns a publisher and a subscriber for a test of the suite, and closes what the suite forgets to close.
func connected(t *testing.T, pub message.Publisher, sub message.Subscriber) (message.Publisher, message.Subscriber) {
	t.Helper()

	t.Cleanup(func() {
		if err := errors.Join(pub.Close(), sub.Close()); err != nil {
			t.Error(err)
		}
	})

	return twice{pub}, sub
}

// twice publishes everything twice, as a producer does that has not received the first confirmation.
type twice struct {
	message.Publisher
}

func (p twice) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		again := msg.Copy()
		again.SetContext(msg.Context())

		if err := p.Publisher.Publish(topic, msg, again); err != nil {
			return err
		}
	}

	return nil
}

// requireOnce fails unless there are events, and each has one effect.
func requireOnce(t *testing.T, effects map[string]int) {
	t.Helper()

	if len(effects) == 0 {
		t.Error("nothing went through the inbox")
	}

	for event, n := range effects {
		if n != 1 {
			t.Errorf("%d effects of event %s", n, event)
		}
	}
}
