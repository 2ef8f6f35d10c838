package delivery

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Publishing fails after the commit. Either the message is lost, or only the broker's confirmation. Reports:
// MassTransit 3791, 4990.
func TestOutputWhosePublishingFailedIsPublishedAgainWithTheSameUUID(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)
		f.addOutputs(t)
		f.publish(t, 30)

		c := f.consumer()
		c.output = f.output.Topic
		c.handle = func(msg *message.Message) ([]*message.Message, error) { return invoice(f.db, msg) }
		c.publish = failingFirst()
		stop := c.start(t)

		f.awaitOutputs(t)

		for _, event := range f.events {
			await(t, "the redelivery of "+event, func() bool { return f.duplicatesOf(event) > 0 })
		}

		stop()
		f.finish(t)
		f.requireRecordedUUIDs(t)
	})
}

func TestProcessKilledBetweenCommitAndPublishLeavesItsOutputToTheNext(t *testing.T) {
	t.Parallel()
	onEveryBroker(t, func(t *testing.T, b *broker) {
		f := newFixture(t, b)
		f.addOutputs(t)
		f.publishFor(t, 30)

		for _, after := range running.Some(5, 10) {
			event := f.killAt(t, afterCommit, after)
			if len(f.outputsOf(event)) > 0 {
				t.Errorf("the output of %s was published before the kill", event)
			}
		}

		f.startProcess(t, nowhere, 0)
		f.awaitOutputs(t)
		f.finish(t)
		f.requireRecordedUUIDs(t)
	})
}

// invoice handles an event: it returns a message with a new UUID, and records that UUID.
func invoice(db *testdb.DB, msg *message.Message) ([]*message.Message, error) {
	output := message.NewMessage(watermill.NewUUID(), slices.Clone(msg.Payload))

	tx, ok := inbox.TxFromContext(msg.Context())
	if !ok {
		return nil, errors.New("no transaction in the context")
	}

	_, err := tx.ExecContext(msg.Context(), "INSERT INTO "+db.Table("effects")+" (event, note) VALUES ($1, $2)", string(msg.Payload), output.UUID)

	return []*message.Message{output}, err
}

// failingFirst makes publishers fail the first time for each event: alternately before and after the broker has received
// the message.
func failingFirst() func(message.Publisher) message.Publisher {
	var (
		failed   sync.Map
		failures atomic.Int64
	)

	return func(pub message.Publisher) message.Publisher {
		return running.PublisherFunc(func(topic string, messages ...*message.Message) error {
			if _, again := failed.LoadOrStore(string(messages[0].Payload), true); again {
				return pub.Publish(topic, messages...)
			}

			if failures.Add(1)%2 == 0 {
				return errors.Join(pub.Publish(topic, messages...), errors.New("the answer is lost"))
			}

			return errors.New("the message is lost")
		})
	}
}

// addOutputs creates a topic for outputs, and reads it until the test ends. If the broker is part of the consumer's
// process, the process reads it.
func (f *fixture) addOutputs(t *testing.T) {
	t.Helper()

	if f.broker().inProcess() {
		f.output = f.route
		f.output.Topic = "invoices"
	} else {
		f.output = newRoute(t, f.broker(), f.db)
	}

	stop, err := collect(f.output, f.log, f.told.Add)
	require.OK(t, err)
	t.Cleanup(stop)
}

// collect reads a topic of outputs, and tells the event and the UUID of each.
func collect(r route, log watermill.LoggerAdapter, tell func(line string)) (stop func(), err error) {
	sub, err := r.subscriber(log)
	if err != nil {
		return nil, err
	}

	messages, err := sub.Subscribe(context.Background(), r.Topic)
	if err != nil {
		return nil, errors.Join(err, sub.Close())
	}

	done := make(chan struct{})

	go func() {
		defer close(done)

		for msg := range messages {
			tell("output " + string(msg.Payload) + " " + msg.UUID)
			msg.Ack()
		}
	}()

	return func() {
		_ = sub.Close()
		<-done
	}, nil
}

// outputsOf returns the UUIDs of the messages that were received for an event.
func (f *fixture) outputsOf(event string) []string { return f.told.After("output " + event) }

func (f *fixture) awaitOutputs(t *testing.T) {
	t.Helper()

	for _, event := range f.events {
		await(t, "the output of "+event, func() bool { return len(f.outputsOf(event)) > 0 })
	}
}

// requireRecordedUUIDs fails if a message does not have the UUID that the handler recorded in its transaction.
func (f *fixture) requireRecordedUUIDs(t *testing.T) {
	t.Helper()

	for _, event := range f.events {
		for _, uuid := range f.outputsOf(event) {
			if f.db.Int(t, "SELECT count(*) FROM "+f.db.Table("effects")+" WHERE event = $1 AND note = $2", event, uuid) != 1 {
				t.Errorf("an output of %s has the unknown UUID %s", event, uuid)
			}
		}
	}
}
