package foreign_test

import (
	"io"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// foreign is a message of a producer that does not use Watermill.
type foreign struct {
	body    string
	id      string // in the broker's property for ids; Kafka has none
	headers map[string]string
}

// topic is a topic on a real broker that only one test uses.
type topic struct {
	name string
	// eventID is used with inbox.WithEventID, unless it is nil.
	eventID func(*message.Message) string
	// send publishes messages with a plain client, and returns when the broker has them.
	send func(t *testing.T, messages ...foreign)
	// publisher returns Watermill's publisher.
	publisher func(log watermill.LoggerAdapter) (message.Publisher, error)
	// subscriber returns Watermill's subscriber with the unmarshaler under test. Each group receives every message.
	subscriber func(group string, log watermill.LoggerAdapter) (message.Subscriber, error)
	// spellings are the prefixes of CloudEvents attributes in the bindings for this broker.
	spellings []string
	// odd is unusual metadata that the broker's protocol can transport.
	odd message.Metadata
}

// publish publishes messages with Watermill's publisher.
func (on *topic) publish(t *testing.T, messages ...*message.Message) {
	t.Helper()

	pub, err := on.publisher(running.Log(t))
	running.CloseLater(t, pub, err)
	require.OK(t, pub.Publish(on.name, messages...))
}

var brokers = []struct {
	name string
	open func(t *testing.T) *topic
}{
	{"rabbitmq", openRabbitMQ},
	{"kafka", openKafka},
	{"nats", openNATS},
	{"jetstream", openJetStream},
}

// onEveryBroker runs a scenario on each broker, in parallel subtests.
func onEveryBroker(t *testing.T, scenario func(t *testing.T, on *topic)) {
	t.Helper()

	for _, b := range brokers {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			scenario(t, b.open(t))
		})
	}
}

func mustClose(t *testing.T, c io.Closer) {
	t.Helper()

	if err := c.Close(); err != nil {
		t.Error(err)
	}
}

// patience is long because brokers may take a while to rebalance or to reconnect, above all on a busy machine.
const patience = 2 * time.Minute

func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	require.EventuallyWithin(t, patience, what, condition)
}

func receive[T any](t *testing.T, what string, from <-chan T) T {
	t.Helper()

	return require.AwaitWithin(t, patience, what, from)
}
