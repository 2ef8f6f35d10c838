// Package poisonqueue_test moves one handler of the README's router to the inbox's retries, and compares what
// WithPoisonQueue publishes with what Watermill's PoisonQueue publishes.
package poisonqueue_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

var errDeclined = errors.New("the card was declined")

func decline(msg *message.Message) error {
	msg.Payload = []byte("changed by the handler")

	return errDeclined
}

func newOrder(uuid string) *message.Message {
	msg := message.NewMessage(uuid, []byte(`{"Number":7}`))
	msg.Metadata.Set("name", "poisonqueue_test.order")

	return msg
}

// shop has the README's router, with the recipe of docs/dead-letters.md.
type shop struct {
	*fixture.Service

	router *message.Router
	orders running.Broker
	broker *broker
	events message.Publisher
}

func newShop(t *testing.T, db *testdb.DB) *shop {
	t.Helper()

	s := &shop{Service: fixture.New(t, db), router: running.NewRouter(t), orders: running.NewBroker(), broker: newBroker()}

	poisonQueue, err := middleware.PoisonQueue(s.broker, "poison")
	require.OK(t, err)

	s.events = fixture.NewPublisher(t, s.Inbox, "events", s.broker)

	retry := middleware.Retry{MaxRetries: 3}
	timeout := middleware.Timeout(require.Patience)

	s.router.AddMiddleware(
		inbox.FailuresOnly(poisonQueue), inbox.PlainOnly(retry.Middleware), s.Inbox.Middleware, inbox.PlainOnly(timeout))
	s.router.AddPlugin(s.Inbox.Plugin)

	return s
}

func (s *shop) options(more ...inbox.SubscriberOption) []inbox.SubscriberOption {
	return append(more,
		inbox.WithPoisonQueue(s.events, "poison"), inbox.WithMaxAttempts(2), inbox.WithBackoff(time.Millisecond, time.Millisecond))
}

func (s *shop) start(t *testing.T, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) (stop func()) {
	t.Helper()

	_, err := s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.orders, h, s.options(opts...)...)
	require.OK(t, err)

	return running.Run(t, s.router)
}

// broker keeps the messages of the topic "poison", and refuses all others as too large.
type broker struct {
	running.Recorder

	stall chan struct{} // if set, Publish waits until it is closed
}

func newBroker() *broker {
	b := new(broker)
	b.Before = func(topic string, _ ...*message.Message) error {
		if b.stall != nil {
			<-b.stall
		}

		if topic != "poison" {
			return errors.New("message too large")
		}

		return nil
	}

	return b
}

// await returns the poisoned messages once there are at least count.
func (b *broker) await(t *testing.T, count int) []*message.Message {
	t.Helper()
	require.Eventually(t, "the poison topic has its messages", func() bool { return len(b.Messages()) >= count })

	return b.Messages()
}
