// Package habits_test tests the habits of handlers that were written for a pool and a plain router: they ack, drop
// their context, ignore errors, and use other transactions. Each gets the right result, or a refusal with nothing lost.
package habits_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

var (
	errInvalid = errors.New("the order is invalid")
	retry      = middleware.Retry{MaxRetries: 2, InitialInterval: time.Millisecond}.Middleware
	quickly    = inbox.WithBackoff(time.Millisecond, time.Millisecond)
)

// service is a router with the inbox's plugin, and a broker that leaves each redelivery to the test.
type service struct {
	*fixture.Service

	router *message.Router
	orders running.Broker
	sent   *running.Recorder
	events message.Publisher
	calls  atomic.Int32
}

func newService(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	s := &service{Service: fixture.New(t, db, opts...), router: running.NewRouter(t), orders: running.NewBroker(), sent: new(running.Recorder)}
	s.router.AddPlugin(s.Inbox.Plugin)

	s.events = fixture.NewPublisher(t, s.Inbox, "events", s.sent)

	return s
}

// pauseFor sets the pause after a refusal.
func pauseFor(t *testing.T, db *testdb.DB, pause time.Duration) *testdb.DB {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) { d.Refusal = pause })

	return db
}

func (s *service) counted(h message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		s.calls.Add(1)

		return h(msg)
	}
}

// start runs h as the handler billing. Without middlewares, it has those of the README.
func (s *service) start(t *testing.T, h message.NoPublishHandlerFunc, middlewares ...message.HandlerMiddleware) (stop func()) {
	t.Helper()

	if middlewares == nil {
		middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(nil), s.Inbox.Middleware}
	}

	s.router.AddConsumerHandler("billing", "orders", s.orders, s.counted(h)).AddMiddleware(middlewares...)

	return running.Run(t, s.router)
}

// startStored runs h behind a Subscriber, without a transaction.
func (s *service) startStored(t *testing.T, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) {
	t.Helper()

	stored, err := s.Inbox.Subscriber("billing", s.orders, append(opts, quickly)...)
	require.OK(t, err)

	s.router.AddConsumerHandler("billing", "orders", stored, s.counted(h))
	running.Run(t, s.router)
}

func (s *service) poisonQueue(t *testing.T) message.HandlerMiddleware {
	t.Helper()

	queue, err := middleware.PoisonQueue(s.sent, "poison")
	require.OK(t, err)

	return queue
}

// send delivers an event once, and returns a channel for "acked" or "nacked".
func (s *service) send(ctx context.Context, id string) <-chan string {
	msg, answer := message.NewMessageWithContext(ctx, id, nil), make(chan string, 1)
	s.orders <- msg

	go func() { answer <- answerTo(msg) }()

	return answer
}

func answerTo(msg *message.Message) string {
	select {
	case <-msg.Acked():
		return "acked"
	case <-msg.Nacked():
		return "nacked"
	}
}

func (s *service) deliver(t *testing.T, id string) string {
	t.Helper()

	return require.Await(t, "the answer", s.send(t.Context(), id))
}

// redeliver delivers an event until it is acked.
func (s *service) redeliver(t *testing.T, id string) {
	t.Helper()
	require.Eventually(t, "the ack of "+id, func() bool { return s.deliver(t, id) == "acked" })
}

func (s *service) charge(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) }

func (s *service) invoice(ctx context.Context) error {
	return s.events.Publish("invoices", message.NewMessageWithContext(ctx, "invoice", nil))
}
