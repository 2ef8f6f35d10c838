// Package wiring_test tests AddHandler, cqrsinbox, and how the inbox corrects or reports mistakes in a router's setup.
package wiring_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

var (
	errBusiness = errors.New("out of stock")
	errNoBroker = errors.New("the broker is unavailable")
	retry       = middleware.Retry{MaxRetries: 2, InitialInterval: time.Millisecond}.Middleware
	ignore      = middleware.NewIgnoreErrors([]error{errBusiness}).Middleware
	quickly     = inbox.WithBackoff(time.Millisecond, time.Millisecond)
)

// service is a router with an inbox, and a Pub/Sub whose Publish waits for the ack.
type service struct {
	*fixture.Service

	router *message.Router
	pubsub *gochannel.GoChannel
	calls  atomic.Int32
}

func newService(t *testing.T, opts ...inbox.Option) *service {
	t.Helper()

	return newServiceOn(t, testdb.OpenWithEffects(t, testdb.Default()), opts...)
}

func newServiceOn(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	s := &service{router: message.NewDefaultRouter(nil), pubsub: running.NewPubSub(t)}
	s.Service = fixture.New(t, db, append(opts, fixture.StoringFirst)...)
	t.Cleanup(func() { require.OK(t, s.Inbox.DB().Close()) }) // a test may have replaced the inbox

	return s
}

func newPoisonQueue(t *testing.T) (_ message.HandlerMiddleware, poisoned func() []*message.Message) {
	t.Helper()

	pubsub := running.NewPubSub(t)
	queue, err := middleware.PoisonQueue(pubsub, "poison")
	require.OK(t, err)

	return queue, running.Collect(t, pubsub, "poison")
}

// writeAndFail writes an effect, and then fails if this is among the service's first calls.
func (s *service) writeAndFail(ctx context.Context, effect string, failures int32) error {
	if err := s.Write(ctx, effect); err != nil {
		return err
	}

	if s.calls.Add(1) <= failures {
		return errBusiness
	}

	return nil
}

func (s *service) failing(failures int32) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error { return s.writeAndFail(msg.Context(), msg.UUID, failures) }
}

// start runs h as a handler of AddConsumerHandler.
func (s *service) start(t *testing.T, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) {
	t.Helper()

	_, err := s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.pubsub, h, append(opts, quickly)...)
	require.OK(t, err)
	running.Run(t, s.router)
}

// startManually runs h as a plain handler behind middlewares.
func (s *service) startManually(t *testing.T, h message.NoPublishHandlerFunc, middlewares ...message.HandlerMiddleware) {
	t.Helper()
	s.router.AddMiddleware(middlewares...)
	s.router.AddConsumerHandler("billing", "orders", s.pubsub, h)
	running.Run(t, s.router)
}

// startStoring runs h as a plain handler behind middlewares, on a subscriber of the inbox.
func (s *service) startStoring(t *testing.T, h message.NoPublishHandlerFunc, opts []inbox.SubscriberOption, middlewares ...message.HandlerMiddleware) {
	t.Helper()

	sub, err := s.Inbox.Subscriber("billing", s.pubsub, opts...)
	require.OK(t, err)

	s.router.AddMiddleware(middlewares...)
	s.router.AddConsumerHandler("billing", "orders", sub, h)
	running.Run(t, s.router)
}

func (s *service) deliver(t *testing.T, ids ...string) {
	t.Helper()

	for _, id := range ids {
		running.Publish(t, s.pubsub, "orders", message.NewMessage(id, nil))
	}
}

func (s *service) awaitDeadLetter(t *testing.T, lastError string) inbox.Entry {
	t.Helper()

	letter := testdb.AwaitDead(t, s.Inbox, 1)[0]
	require.ErrorNames(t, errors.New(letter.LastError), lastError)

	return letter
}

func (s *service) requeue(t *testing.T, letters ...inbox.Entry) {
	t.Helper()

	for _, letter := range letters {
		_, err := s.Inbox.Requeue(t.Context(), letter.Key)
		require.OK(t, err)
	}
}
