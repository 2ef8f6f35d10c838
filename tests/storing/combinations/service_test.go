package combinations_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const consumer, topic = "billing", "orders"

var errScripted = errors.New("scripted failure")

func payloadOf(id string) string { return "order " + id }

func eventOf(id string) inbox.Event { return inbox.Event{Consumer: consumer, Source: topic, ID: id} }

// service is a real router and inbox whose handler follows scripts.
type service struct {
	db     *testdb.DB
	inbox  *inbox.Inbox
	broker running.Broker

	mu            sync.Mutex
	scripts       map[string]script
	providerCalls map[string]int
	duplicates    map[string]int
}

func startService(t *testing.T, db *testdb.DB, w wiring) *service {
	t.Helper()

	s := &service{
		db: db, broker: running.NewBroker(),
		scripts: make(map[string]script), providerCalls: make(map[string]int), duplicates: make(map[string]int),
	}

	opts := []inbox.Option{inbox.WithLogger(watermill.NopLogger{}), inbox.WithHooks(inbox.Hooks{
		Duplicate: func(_ context.Context, ev inbox.Event) { s.count(s.duplicates, ev.ID) },
	})}
	write := message.NoPublishHandlerFunc(func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return s.write(msg.Context(), tx, []*message.Message{msg}) })
	})

	if w.batching {
		opts, write = append(opts, inbox.WithBatching(8)), inbox.Batch(s.write)
	}

	subOpts := []inbox.SubscriberOption{inbox.WithMaxAttempts(maxAttempts), inbox.WithBackoff(time.Hour, time.Hour)}

	switch w.mode {
	case storeOnFailure:
		subOpts = append(subOpts, inbox.WithStoreOnFailure())
	case storeOrdered:
		subOpts = append(subOpts, inbox.WithOrderingKey(func(msg *message.Message) string { return msg.Metadata["customer"] }))
	case storeFirst:
	}

	s.inbox = db.New(t, opts...)
	sub, err := s.inbox.Subscriber(consumer, s.broker, subOpts...)
	require.OK(t, err)

	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddMiddleware(inbox.RecordErrors)

	if w.middleware {
		router.AddMiddleware(s.inbox.Middleware)
	}

	router.AddConsumerHandler(consumer, topic, sub, func(msg *message.Message) error {
		if string(msg.Payload) != payloadOf(msg.UUID) {
			t.Errorf("the handler of %s got the payload %q", msg.UUID, msg.Payload)
		}

		clear(msg.Payload) // as decrypting in place would

		if err := s.prepare(msg); err != nil {
			return err
		}

		return write(msg)
	})
	running.Run(t, router)

	return s
}

// prepare is the part of the handler before its writes.
func (s *service) prepare(msg *message.Message) error {
	script := s.scriptOf(msg.UUID)

	if script.once {
		_, err := inbox.Once(msg.Context(), "charge", func(context.Context) ([]byte, error) {
			s.count(s.providerCalls, msg.UUID)

			return nil, nil
		})
		if err != nil {
			return err
		}
	}

	if script.early {
		return script.action.perform(msg.Context())
	}

	return nil
}

// write performs actions with ctx, which in a batch belongs to the first message.
func (s *service) write(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
	for _, msg := range slices.Backward(msgs) {
		if _, err := tx.ExecContext(ctx, s.db.Bind("INSERT INTO "+s.db.Table("effects")+" (event) VALUES ($1)"), msg.UUID); err != nil {
			return err
		}

		if err := s.scriptOf(msg.UUID).action.perform(ctx); err != nil {
			return err
		}
	}

	return nil
}

func (a action) perform(ctx context.Context) error {
	switch a {
	case fail:
		return errScripted
	case panics:
		panic(errScripted)
	case reject:
		return inbox.Reject(ctx, errScripted)
	case retryAfter:
		return inbox.RetryAfter(ctx, time.Hour, errScripted)
	case skip:
		return inbox.ErrSkip
	default:
		return nil
	}
}

func (s *service) count(counts map[string]int, id string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	counts[id]++
}

func (s *service) scriptOf(id string) script {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.scripts[id]
}

func (s *service) setScript(id string, script script) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.scripts[id] = script
}

// differences returns a line for each event that is not as the model predicts.
func (s *service) differences(t *testing.T, m *model) (lines []string) {
	t.Helper()

	entries := make(map[string]inbox.Entry)
	for _, entry := range testdb.Entries(t, s.inbox, inbox.Filter{}) {
		entries[entry.Event.ID] = entry
	}

	effects := s.db.Effects(t)

	s.mu.Lock()
	defer s.mu.Unlock()

	for _, e := range m.events {
		entry := entries[e.id]
		got := observation{
			State: entry.State, Attempts: entry.Attempts, Rejected: entry.Rejected,
			Effects: effects[e.id], ProviderCalls: s.providerCalls[e.id], Duplicates: s.duplicates[e.id],
		}

		if entry.Message != nil {
			got.Payload = string(entry.Message.Payload)
		}

		if got != e.want {
			lines = append(lines, fmt.Sprintf("%s %+v:\n\tgot  %+v\n\twant %+v", e.id, e.script, got, e.want))
		}

		if e.queued && m.hasTurn(e) && time.Until(entry.NextAttemptAt) < time.Minute {
			lines = append(lines, e.id+" does not pause")
		}
	}

	return lines
}
