package wiring_test

import (
	"context"
	"database/sql"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// strayService has a decorator and a middleware that drop a message's context, until the service is fixed.
type strayService struct {
	*service

	fixed atomic.Bool
}

func newStrayService(t *testing.T, db *testdb.DB) *strayService {
	t.Helper()

	return &strayService{service: newServiceOn(t, db, fixture.Consumer("billing"), fixture.Source("orders"))}
}

func (s *strayService) dropContext(msg *message.Message) {
	if !s.fixed.Load() {
		msg.SetContext(context.Background())
	}
}

func (s *strayService) copyMessage(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if s.fixed.Load() {
			return h(msg)
		}

		return h(msg.Copy())
	}
}

func (s *strayService) startStoringFirst(t *testing.T, h message.NoPublishHandlerFunc, middlewares ...message.HandlerMiddleware) {
	t.Helper()
	s.startStoring(t, h, []inbox.SubscriberOption{inbox.WithMaxAttempts(2), quickly}, middlewares...)
}

func (s *strayService) addDecorator() {
	s.router.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(s.dropContext))
}

func TestStoredMessageWithoutItsContextIsRefused(t *testing.T) {
	t.Parallel()

	for name, start := range map[string]func(t *testing.T, s *strayService){
		"behind a decorator": func(t *testing.T, s *strayService) {
			t.Helper()
			s.addDecorator()
			s.startStoringFirst(t, s.failing(0), s.Inbox.Middleware)
		},
		"as a copy, behind RecordErrors": func(t *testing.T, s *strayService) {
			t.Helper()
			s.startStoringFirst(t, s.failing(0), inbox.RecordErrors, s.copyMessage, s.Inbox.Middleware)
		},
		"in the retry of AddHandler": func(t *testing.T, s *strayService) {
			t.Helper()
			s.addDecorator()
			s.start(t, s.failing(1), inbox.WithMaxAttempts(2))
		},
		"in the middleware of another pool": func(t *testing.T, s *strayService) {
			t.Helper()

			other := newStrayService(t, testdb.Reopen(t, s.Engine, s.DSN, s.Schema))

			s.addDecorator()
			s.startStoringFirst(t, other.failing(0), other.Inbox.Middleware)
		},
	} {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			s := newStrayService(t, db)
			start(t, s)
			s.deliver(t, "e1")

			require.Eventually(t, "the last attempt", func() bool {
				return db.Count(t, "inbox_payloads") == 0 || len(testdb.Dead(t, s.Inbox)) == 1
			})
			require.Equal(t, "dead letters", len(testdb.Dead(t, s.Inbox)), 1)

			letter := s.awaitDeadLetter(t, "replaced the message's context")
			require.Equal(t, "warnings", len(s.Log.Warnings("replaced-context", "msg.Context()")), 1)
			s.fixed.Store(true)

			s.requeue(t, letter)
			s.AwaitOnce(t, "e1")
		})
	}
}

func TestDuplicateFromTheBrokerDoesNotDisturbAStoredMessage(t *testing.T) {
	t.Parallel()

	s := newStrayService(t, testdb.OpenWithEffects(t, testdb.Default()))
	s.startStoringFirst(t, func(msg *message.Message) error {
		if err := fixture.Handle(s.Inbox, msg.Copy(), func(context.Context) error { return errBusiness }); err != nil {
			return err
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.failing(0)(msg) })
	})
	s.deliver(t, "e1")
	s.AwaitOnce(t, "e1")
	s.Log.RequireWarnings(t)
}
