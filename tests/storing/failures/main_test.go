// Package failures_test tests failures that a plain retry does not end: messages that the broker or the database refuses, a
// dependency that is down, context values that a retry lacks, and a poison queue in front of the inbox's retries.
package failures_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	running.SetParallel(8)
	leaks.Verify(m)
}

const billing, orders, invoices = "billing", "orders", "invoices"

var (
	errDown = errors.New("the payment provider is down")
	quickly = inbox.WithBackoff(time.Millisecond, 5*time.Millisecond)
	oneKey  = inbox.WithOrderingKey(func(*message.Message) string { return "customer" })
)

// service is a router with an inbox.
type service struct {
	*fixture.Service

	router *message.Router
	broker running.Broker
	calls  atomic.Int32 // of write
}

func newService(t *testing.T, opts ...inbox.Option) *service {
	t.Helper()

	return newServiceOn(t, testdb.OpenWithEffects(t, testdb.Default()), opts...)
}

func newServiceOn(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	return &service{Service: fixture.New(t, db, append(slices.Clip(opts), fixture.StoringFirst)...), router: message.NewDefaultRouter(nil), broker: running.NewBroker()}
}

// add adds h with AddConsumerHandler.
func (s *service) add(t *testing.T, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) *message.Handler {
	t.Helper()

	handler, err := s.Inbox.AddConsumerHandler(s.router, billing, orders, s.broker, h, append([]inbox.SubscriberOption{quickly}, opts...)...)
	require.OK(t, err)

	return handler
}

func (s *service) start(t *testing.T, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) {
	t.Helper()
	s.add(t, h, opts...)
	running.Run(t, s.router)
}

// write is a handler that writes the message's effect.
func (s *service) write(msg *message.Message) error {
	s.calls.Add(1)

	return s.Write(msg.Context(), msg.UUID)
}

// logged returns the logged errors that contain a text.
func (s *service) logged(text string) []string { return s.Log.Lines(watermill.ErrorLogLevel, text) }

func (s *service) requireLogged(t *testing.T, text string, times int) {
	t.Helper()

	if lines := s.logged(text); len(lines) != times {
		t.Fatalf("got %d errors with %q, want %d: %q", len(lines), text, times, s.logged(""))
	}
}

// publisher fails for one UUID, until it is repaired.
type publisher struct {
	running.Sink

	repaired atomic.Bool
	failures atomic.Int32
}

func failingFor(uuid string, err error) *publisher {
	p := new(publisher)
	p.Check = func(_ string, msg *message.Message) error {
		if msg.UUID != uuid || p.repaired.Load() {
			return nil
		}

		p.failures.Add(1)

		return fmt.Errorf("cannot send %s: %w", msg.UUID, err)
	}

	return p
}
