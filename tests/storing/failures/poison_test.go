package failures_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

var errInvalid = errors.New("the order is invalid")

// addPoisonQueue adds a poison queue for the errors that match target, or for all errors if target is nil.
func (s *service) addPoisonQueue(t *testing.T, target error) (awaitPoisoned func(n int)) {
	t.Helper()

	pub := new(running.Recorder)
	queue, err := middleware.PoisonQueueWithFilter(pub, "poison", func(err error) bool { return target == nil || errors.Is(err, target) })
	require.OK(t, err)
	s.router.AddMiddleware(queue)

	return func(n int) {
		require.Eventually(t, "the poisoned messages", func() bool { return len(pub.Messages()) == n })
	}
}

func TestPoisonQueue(t *testing.T) {
	t.Parallel()

	fail := func(*message.Message) error { return errDown }

	for name, opts := range map[string][]inbox.SubscriberOption{"AddHandler": nil, "AddHandler with an ordering key": {oneKey}} {
		t.Run("in front of "+name+" causes one warning", func(t *testing.T) {
			t.Parallel()

			s := newService(t)
			awaitPoisoned := s.addPoisonQueue(t, nil)
			s.start(t, fail, opts...)
			s.broker.DeliverIDs(t, "e1", "e2", "e3")
			awaitPoisoned(3)
			s.AwaitOnce(t)
			s.requireLogged(t, "inbox.FailuresOnly", 1)
			s.requireLogged(t, "", 1)
		})
	}

	t.Run("causes no warning in front of the middleware alone", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		awaitPoisoned := s.addPoisonQueue(t, nil)
		s.router.AddConsumerHandler(billing, orders, s.broker, fail).AddMiddleware(s.Inbox.Middleware)
		running.Run(t, s.router)
		s.broker.DeliverIDs(t, "e1")
		awaitPoisoned(1)
		s.requireLogged(t, "", 0)
	})

	t.Run("causes no warning if its filter leaves failures to the inbox", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		awaitPoisoned := s.addPoisonQueue(t, errInvalid)
		s.start(t, func(msg *message.Message) error {
			if msg.UUID == "invalid" {
				return errInvalid
			}

			return errDown
		}, inbox.WithBackoff(time.Hour, time.Hour))
		s.broker.DeliverIDs(t, "e1")
		s.broker.DeliverIDs(t, "invalid")
		awaitPoisoned(1)
		s.requireLogged(t, "", 0)
	})

	t.Run("is not confused with IgnoreErrors", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		s.router.AddMiddleware(middleware.NewIgnoreErrors([]error{errDown}).Middleware)
		s.start(t, fail)
		s.broker.DeliverIDs(t, "e1")
		s.requireLogged(t, "", 0)
	})

	t.Run("that takes a stored message from an open breaker leaves its event unprocessed", func(t *testing.T) {
		t.Parallel()

		s := newService(t)
		awaitPoisoned := s.addPoisonQueue(t, nil)
		s.router.AddMiddleware(newBreaker(1, time.Hour))
		s.start(t, fail, oneKey)
		s.broker.DeliverIDs(t, "opens the breaker", "is refused")
		awaitPoisoned(2)
		s.AwaitOnce(t)
		require.Equal(t, "events on record", s.Count(t, "inbox"), 0)
	})
}
