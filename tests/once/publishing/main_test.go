// Package publishing_test tests Inbox.Publisher, which keeps a handler's messages until its transaction has committed.
package publishing_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, dieInPublish)
	leaks.Verify(m)
}

var (
	errFailed     = errors.New("failed on purpose")
	errBrokerDown = errors.New("the broker is down")
)

// broker is a publisher that records each message as its topic and its payload.
type broker struct {
	mu       sync.Mutex
	sent     []string
	messages []*message.Message
	refused  []*message.Message
	before   func(msg *message.Message) error // can refuse a message; may be nil
}

func (b *broker) Publish(topic string, messages ...*message.Message) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	for _, msg := range messages {
		if b.before != nil {
			if err := b.before(msg); err != nil {
				b.refused = append(b.refused, msg)

				return err
			}
		}

		b.sent, b.messages = append(b.sent, topic+":"+string(msg.Payload)), append(b.messages, msg)
	}

	return nil
}

func (*broker) Close() error { return nil }

// refuse makes the broker refuse the message with this payload a number of times.
func (b *broker) refuse(payload string, times int) {
	b.before = func(msg *message.Message) error {
		if string(msg.Payload) != payload || times == 0 {
			return nil
		}

		times--

		return errBrokerDown
	}
}

// refuseUntil makes the broker refuse the messages with these payloads until the returned function is called.
func (b *broker) refuseUntil(payloads ...string) (accept func()) {
	var accepts atomic.Bool

	b.before = func(msg *message.Message) error {
		if slices.Contains(payloads, string(msg.Payload)) && !accepts.Load() {
			return errBrokerDown
		}

		return nil
	}

	return func() { accepts.Store(true) }
}

func (b *broker) refusals() int {
	b.mu.Lock()
	defer b.mu.Unlock()

	return len(b.refused)
}

func (b *broker) all() []string {
	b.mu.Lock()
	defer b.mu.Unlock()

	return slices.Clone(b.sent)
}

func (b *broker) require(t *testing.T, want ...string) {
	t.Helper()
	require.Equal(t, "published", b.all(), want)
}

// service has an inbox with the publisher "events".
type service struct {
	*fixture.Service

	events message.Publisher
	broker *broker
}

func newService(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	s := newServiceWithoutPublisher(t, db, opts...)
	s.addPublisher(t)

	return s
}

func newServiceWithoutPublisher(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	return &service{Service: fixture.New(t, db, slices.Concat(billingOfOrders, opts)...), broker: &broker{}}
}

var billingOfOrders = []inbox.Option{fixture.Consumer("billing"), fixture.Source("orders")}

func (s *service) addPublisher(t *testing.T) {
	t.Helper()

	s.events = fixture.NewPublisher(t, s.Inbox, "events", s.broker)
}

// withService gives the test a new service on its database.
func withService(test func(t *testing.T, s *service)) testdb.Test {
	return func(t *testing.T, db *testdb.DB) {
		test(t, newService(t, db))
	}
}

// onOneDialect runs a test whose outcome does not depend on SQL.
func onOneDialect(t *testing.T, sentence string, test func(t *testing.T, s *service)) {
	t.Helper()
	testdb.ForEach(t, []testdb.Engine{testdb.Default()}, sentence, withService(test))
}

// publish publishes a new message to the topic "paid".
func (s *service) publish(ctx context.Context, payload string) error {
	return s.events.Publish("paid", newMessage(ctx, payload))
}

// leaveUnsent commits the event e1 with a message that the broker refuses once.
func (s *service) leaveUnsent(t *testing.T, payload string) {
	t.Helper()
	s.broker.refuse(payload, 1)
	require.ErrorIs(t, s.Handle("e1", func(ctx context.Context) error { return s.publish(ctx, payload) }), errBrokerDown)
}

// awaitForgotten waits until the database has no outputs.
func (s *service) awaitForgotten(t *testing.T) {
	t.Helper()
	require.Eventually(t, "the deletion of the outputs", func() bool { return s.Count(t, "inbox_outputs") == 0 })
}

func newMessage(ctx context.Context, payload string) *message.Message {
	return message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte(payload))
}

func mustNotRun(context.Context) error { return errors.New("the handler ran again") }

// mode is a way to add a consumer handler to a router.
type mode struct {
	name    string
	stored  bool // through Inbox.Subscriber
	inTx    bool // instead of the middleware
	options []inbox.SubscriberOption
}

var modes = []mode{
	{name: "middleware"},
	{name: "stored on failure", stored: true, options: []inbox.SubscriberOption{inbox.WithStoreOnFailure()}},
	{name: "stored", stored: true},
	{name: "stored on failure, InTx", stored: true, inTx: true, options: []inbox.SubscriberOption{inbox.WithStoreOnFailure()}},
	{name: "stored, InTx", stored: true, inTx: true},
}

// consume runs a router in which fn has the event's transaction. The outer middlewares run in front of the inbox.
func (s *service) consume(t *testing.T, m mode, fn message.NoPublishHandlerFunc, outer ...message.HandlerMiddleware) running.Broker {
	t.Helper()

	source, router := running.NewBroker(), message.NewDefaultRouter(nil)
	router.AddMiddleware(outer...)

	var subscriber message.Subscriber = source

	if m.stored {
		var err error

		hasty := []inbox.SubscriberOption{inbox.WithMaxAttempts(2), inbox.WithBackoff(time.Millisecond, 5*time.Millisecond)}
		subscriber, err = s.Inbox.Subscriber("billing", source, append(hasty, m.options...)...)
		require.OK(t, err)
	}

	if m.inTx {
		router.AddConsumerHandler("billing", "orders", subscriber, func(msg *message.Message) error {
			return inbox.InTx(msg.Context(), func(*sql.Tx) error { return fn(msg) })
		})
	} else {
		router.AddConsumerHandler("billing", "orders", subscriber, fn).AddMiddleware(s.Inbox.Middleware)
	}

	running.Run(t, router)

	return source
}

// route runs a router with the middleware, whose handler returns messages for the topic "invoices".
func (s *service) route(t *testing.T, pub message.Publisher, h message.HandlerFunc, outer ...message.HandlerMiddleware) running.Broker {
	t.Helper()

	source, router := running.NewBroker(), message.NewDefaultRouter(nil)
	router.AddMiddleware(append(outer, s.Inbox.Middleware)...)
	router.AddHandler("billing", "orders", source, "invoices", pub, h)
	running.Run(t, router)

	return source
}

// returnInvoice is a handler that returns the message "invoice".
func returnInvoice(msg *message.Message) ([]*message.Message, error) {
	return []*message.Message{newMessage(msg.Context(), "invoice")}, nil
}

func newPoisonQueue(t *testing.T) message.HandlerMiddleware {
	t.Helper()

	poisonQueue, err := middleware.PoisonQueue(running.Failing(nil), "poison")
	require.OK(t, err)

	return poisonQueue
}

// deliver delivers an event once, and reports whether it was acked.
func deliver(t *testing.T, source running.Broker, id string) (acked bool) {
	t.Helper()

	msg := message.NewMessage(id, nil)
	source <- msg

	return running.AwaitAnswer(t, msg)
}

// finish delivers an event until it is acked, and waits until no message is stored.
func (s *service) finish(t *testing.T, source running.Broker, id string) {
	t.Helper()
	require.Eventually(t, "the ack of "+id, func() bool { return deliver(t, source, id) })
	s.AwaitEmptyQueue(t)
}
