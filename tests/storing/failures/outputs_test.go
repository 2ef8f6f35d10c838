package failures_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var (
	errTooLarge = errors.New("nats: maximum payload exceeded")
	errNoBroker = errors.New("nats: no servers available for connection")
)

// invoicing starts a handler that writes an effect and publishes an invoice.
type invoicing func(t *testing.T, s *service, pub message.Publisher, opts ...inbox.SubscriberOption)

func invoiceOf(msg *message.Message) *message.Message {
	return message.NewMessage("invoice "+msg.UUID, nil)
}

func (s *service) returnInvoice(msg *message.Message) ([]*message.Message, error) {
	return message.Messages{invoiceOf(msg)}, s.write(msg)
}

func (s *service) wrapPublisher(t *testing.T, pub message.Publisher) message.Publisher {
	t.Helper()

	wrapped, err := s.Inbox.Publisher("events", pub)
	require.OK(t, err)

	return wrapped
}

func (s *service) subscriber(t *testing.T, opts ...inbox.SubscriberOption) message.Subscriber {
	t.Helper()

	sub, err := s.Inbox.Subscriber(billing, s.broker, append(opts, quickly)...)
	require.OK(t, err)

	return sub
}

func (s *service) sendInvoice(events message.Publisher) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		invoice := invoiceOf(msg)
		invoice.SetContext(msg.Context())

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return errors.Join(s.write(msg), events.Publish(invoices, invoice)) })
	}
}

var invoicings = map[string]invoicing{
	"returned to AddHandler": func(t *testing.T, s *service, pub message.Publisher, opts ...inbox.SubscriberOption) {
		_, err := s.Inbox.AddHandler(s.router, billing, orders, s.broker, invoices, pub, s.returnInvoice, append(opts, quickly)...)
		require.OK(t, err)
		running.Run(t, s.router)
	},
	"returned to a router with Inbox.Publisher": func(t *testing.T, s *service, pub message.Publisher, opts ...inbox.SubscriberOption) {
		s.router.AddHandler(billing, orders, s.subscriber(t, opts...), invoices, s.wrapPublisher(t, pub), s.Inbox.Middleware(s.returnInvoice))
		running.Run(t, s.router)
	},
	"given to Inbox.Publisher": func(t *testing.T, s *service, pub message.Publisher, opts ...inbox.SubscriberOption) {
		s.start(t, s.sendInvoice(s.wrapPublisher(t, pub)), opts...)
	},
	"given to Inbox.Publisher in InTx": func(t *testing.T, s *service, pub message.Publisher, opts ...inbox.SubscriberOption) {
		s.router.AddConsumerHandler(billing, orders, s.subscriber(t, opts...), s.sendInvoice(s.wrapPublisher(t, pub)))
		running.Run(t, s.router)
	},
}

func TestRefusedOutput(t *testing.T) {
	t.Parallel()

	for name, start := range invoicings {
		testdb.ForEachDialect(t, name+" becomes a dead letter, frees its key, and is requeued without its handler", func(t *testing.T, db *testdb.DB) {
			s, pub := newServiceOn(t, db), failingFor("invoice e1", errTooLarge)
			start(t, s, pub, oneKey, inbox.WithMaxAttempts(3))
			s.broker.DeliverIDs(t, "e1", "e2")

			letter := testdb.AwaitDead(t, s.Inbox, 1)[0]
			require.ErrorNames(t, errors.New(letter.LastError), errTooLarge.Error(), invoices)
			require.Equal(t, "attempts", letter.Attempts, 3)
			require.Eventually(t, "the next event", func() bool { return s.Count(t, "inbox_payloads") == 1 })

			pub.repaired.Store(true)

			_, err := s.Inbox.Requeue(t.Context(), letter.Key)
			require.OK(t, err)
			s.AwaitOnce(t, "e1", "e2")
			require.Equal(t, "published", pub.UUIDs(), []string{"invoice e2", "invoice e1"})
			require.Equal(t, "calls of the handler", s.calls.Load(), 2)
		})

		t.Run(name+" outlasts its attempts in an outage, and shows the broker's error", func(t *testing.T) {
			t.Parallel()

			s, pub := newService(t), failingFor("invoice message too large", errNoBroker) // the id must not be taken for the cause
			start(t, s, pub, inbox.WithMaxAttempts(1))
			s.broker.DeliverIDs(t, "message too large")
			require.Eventually(t, "five failures", func() bool { return pub.failures.Load() >= 5 })
			require.ErrorNames(t, errors.New(testdb.Unfinished(t, s.Inbox)[0].LastError), errNoBroker.Error())

			pub.repaired.Store(true)
			s.AwaitOnce(t, "message too large")
			s.requireLogged(t, "dead letter", 0)
		})
	}

	for mode, opts := range map[string][]inbox.SubscriberOption{"handled directly": nil, "stored first": {oneKey}} {
		testdb.ForEachDialect(t, "cannot be edited, and stays discarded when it is delivered again, "+mode, func(t *testing.T, db *testdb.DB) {
			s, pub := newServiceOn(t, db), failingFor("invoice e1", errTooLarge)
			invoicings["given to Inbox.Publisher"](t, s, pub, append(opts, inbox.WithMaxAttempts(1))...)
			s.broker.DeliverIDs(t, "e1")

			letter := testdb.Entries(t, s.Inbox, inbox.Filter{Keys: []inbox.Key{testdb.AwaitDead(t, s.Inbox, 1)[0].Key}})[0]
			require.ErrorNames(t, s.Inbox.RequeueEdited(t.Context(), letter.Key, letter.Revision, nil), "an edit would have no effect")

			_, err := s.Inbox.Discard(t.Context(), letter.Key)
			require.OK(t, err)

			pub.repaired.Store(true)
			s.broker.DeliverIDs(t, "e1")
			s.AwaitOnce(t, "e1")
			require.Equal(t, "published", pub.UUIDs(), nil)
		})
	}

	t.Run("is reported once to the Dead hook, also if it is delivered again", func(t *testing.T) {
		t.Parallel()

		var deaths atomic.Int32

		s := newService(t, inbox.WithHooks(inbox.Hooks{Dead: func(context.Context, inbox.Event, error) { deaths.Add(1) }}))
		pub := failingFor("invoice e1", errTooLarge)
		invoicings["returned to AddHandler"](t, s, pub, inbox.WithMaxAttempts(2))

		for range 2 {
			s.broker.DeliverIDs(t, "e1")
			testdb.AwaitDead(t, s.Inbox, 1)
		}

		require.Eventually(t, "the hook", func() bool { return deaths.Load() == 1 })
		require.Equal(t, "calls of the handler", s.calls.Load(), 1)
	})

	t.Run("of a publisher that the inbox cannot see has an error that says where to look", func(t *testing.T) {
		t.Parallel()

		s, pub := newService(t), failingFor("invoice e1", errTooLarge)
		s.router.AddHandler(billing, orders, s.subscriber(t), invoices, pub, s.Inbox.Middleware(s.returnInvoice))
		running.Run(t, s.router)
		s.broker.DeliverIDs(t, "e1")
		require.Eventually(t, "the error", func() bool { return strings.Contains(testdb.Unfinished(t, s.Inbox)[0].LastError, "ib.Publisher") })
	})
}

func TestAddHandlerKeepsTheNameOfItsPublisher(t *testing.T) {
	t.Parallel()

	s, names := newService(t), make(chan string, 1)

	_, err := s.Inbox.AddHandler(s.router, billing, orders, s.broker, invoices, new(publisher), func(msg *message.Message) ([]*message.Message, error) {
		names <- message.PublisherNameFromCtx(msg.Context())

		return nil, nil
	})
	require.OK(t, err)
	running.Run(t, s.router)
	s.broker.DeliverIDs(t, "e1")
	require.Equal(t, "name", <-names, "failures_test.publisher")
}
