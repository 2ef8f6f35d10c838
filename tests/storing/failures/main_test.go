// Package failures_test tests failures that a plain retry does not end: messages that the broker or the database refuses, a
// dependency that is down, context values that a retry lacks, and a poison queue in front of the inbox's retries.
package failures_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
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
	db     *testdb.DB
	ib     *inbox.Inbox
	log    *watermill.CaptureLoggerAdapter
	router *message.Router
	broker running.Broker
	calls  atomic.Int32 // of write
}

func newService(t *testing.T, opts ...inbox.Option) *service {
	t.Helper()

	db := testdb.Open(t, testdb.Default())
	db.EffectsTable(t)

	return newServiceOn(t, db, opts...)
}

func newServiceOn(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	s := &service{db: db, log: watermill.NewCaptureLogger(), router: message.NewDefaultRouter(nil), broker: running.NewBroker()}
	s.ib = db.New(t, append(opts, inbox.WithLogger(s.log))...)
	t.Cleanup(func() { require.OK(t, s.ib.DB().Close()) })

	return s
}

// add adds h with AddConsumerHandler.
func (s *service) add(t *testing.T, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) *message.Handler {
	t.Helper()

	handler, err := s.ib.AddConsumerHandler(s.router, billing, orders, s.broker, h, append([]inbox.SubscriberOption{quickly}, opts...)...)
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

	_, err := s.ib.DB().ExecContext(msg.Context(), s.db.Bind("INSERT INTO "+s.db.Table("effects")+" (event) VALUES ($1)"), msg.UUID)

	return err
}

func (s *service) count(t *testing.T, table string) int {
	t.Helper()

	return s.db.Int(t, "SELECT count(*) FROM "+s.db.Table(table))
}

// awaitOnce waits until no message is stored, and requires each effect once.
func (s *service) awaitOnce(t *testing.T, effects ...string) {
	t.Helper()
	require.Eventually(t, "no stored messages", func() bool { return s.count(t, "inbox_payloads") == 0 })
	s.db.RequireOnce(t, effects...)
}

func (s *service) awaitDead(t *testing.T, n int) []inbox.Entry {
	t.Helper()
	require.Eventually(t, "the dead letters", func() bool { return len(testdb.Dead(t, s.ib)) == n })

	return testdb.Dead(t, s.ib)
}

// logged returns the logged errors that contain a text.
func (s *service) logged(text string) (lines []string) {
	for _, entry := range s.log.Captured()[watermill.ErrorLogLevel] {
		if line := fmt.Sprint(entry.Msg, ": ", entry.Err); strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}

	return lines
}

func (s *service) requireLogged(t *testing.T, text string, times int) {
	t.Helper()

	if lines := s.logged(text); len(lines) != times {
		t.Fatalf("got %d errors with %q, want %d: %q", len(lines), text, times, s.logged(""))
	}
}

func numbered(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint(prefix, i))
	}

	return ids
}

// publisher fails for the UUIDs that have an error.
type publisher struct {
	mu        sync.Mutex
	errs      map[string]error
	failures  int
	published []string
}

func (p *publisher) Publish(_ string, messages ...*message.Message) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, msg := range messages {
		if err := p.errs[msg.UUID]; err != nil {
			p.failures++

			return fmt.Errorf("cannot send %s: %w", msg.UUID, err)
		}

		p.published = append(p.published, msg.UUID)
	}

	return nil
}

func (*publisher) Close() error { return nil }

func (p *publisher) setError(uuid string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.errs = map[string]error{uuid: err}
}

func (p *publisher) state() (published []string, failures int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	return append(published, p.published...), p.failures
}
