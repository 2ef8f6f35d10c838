package onfailure_test

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// letterOf is the ordering key of the ids a1, a2, b1 and so on.
func letterOf(msg *message.Message) string { return msg.UUID[:1] }

var (
	byLetter     = inbox.WithOrderingKey(letterOf)
	holdByLetter = []inbox.SubscriberOption{inbox.WithStoreOnFailure(), byLetter}
	retryByHand  = inbox.WithBackoff(time.Hour, time.Hour)
)

// shop has the handler that the processes of a test share. An event in broken fails.
type shop struct {
	*testdb.DB

	log fixture.Log

	mu        sync.Mutex
	broken    func(id string) bool
	called    []string
	committed []string
}

// shopProcess is one process of a shop.
type shopProcess struct {
	running.Broker

	inbox *inbox.Inbox
}

func newShop(t *testing.T, db *testdb.DB, broken ...string) *shop {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) { d.Poll = 20 * time.Millisecond })

	s := &shop{DB: db, log: fixture.NewLog()}
	s.breakOnly(broken...)

	return s
}

func (s *shop) breakOnly(ids ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.broken = func(id string) bool { return slices.Contains(ids, id) }
}

func (s *shop) handle(msg *message.Message) error { return s.handleID(msg.Context(), msg.UUID) }

func (s *shop) handleID(ctx context.Context, id string) error {
	s.mu.Lock()
	s.called = append(s.called, id)
	broken := s.broken(id)
	s.mu.Unlock()

	if broken {
		return errNoCustomer
	}

	return inbox.InTx(ctx, func(*sql.Tx) error {
		inbox.AfterCommit(ctx, func(context.Context) {
			s.mu.Lock()
			defer s.mu.Unlock()

			s.committed = append(s.committed, id)
		})

		return nil
	})
}

// run starts a process whose handler add registers.
func (s *shop) run(t *testing.T, add func(p shopProcess, r *message.Router) error, opts ...inbox.Option) shopProcess {
	t.Helper()

	p := shopProcess{Broker: running.NewBroker(), inbox: s.New(t, append(opts, inbox.WithLogger(s.log))...)}
	router := message.NewDefaultRouter(watermill.NopLogger{})
	require.OK(t, add(p, router))
	running.Run(t, router)

	return p
}

func (s *shop) addHandler(opts ...inbox.SubscriberOption) func(p shopProcess, r *message.Router) error {
	return func(p shopProcess, r *message.Router) error {
		_, err := p.inbox.AddConsumerHandler(r, billing, orders, p.Broker, s.handle, append([]inbox.SubscriberOption{retryByHand}, opts...)...)

		return err
	}
}

// start starts a process in which a failed message holds its letter.
func (s *shop) start(t *testing.T, opts ...inbox.SubscriberOption) shopProcess {
	t.Helper()

	return s.run(t, s.addHandler(slices.Concat(holdByLetter, opts)...))
}

func (s *shop) withPrefix(ids *[]string, prefix string) string {
	s.mu.Lock()
	defer s.mu.Unlock()

	return strings.Join(slices.DeleteFunc(slices.Clone(*ids), func(id string) bool { return !strings.HasPrefix(id, prefix) }), " ")
}

func (s *shop) callsOf(prefix string) string { return s.withPrefix(&s.called, prefix) }

func (s *shop) commitsOf(prefix string) string { return s.withPrefix(&s.committed, prefix) }

func (s *shop) rows(t *testing.T) int {
	t.Helper()

	return s.Count(t, "inbox_payloads")
}

func (s *shop) awaitDrained(t *testing.T) {
	t.Helper()
	require.Eventually(t, "no message is stored", func() bool { return s.rows(t) == 0 })
}

// repair lets the failed event succeed now, and waits until all stored messages are done.
func (s *shop) repair(t *testing.T, p shopProcess, id string) {
	t.Helper()
	s.breakOnly()

	require.Eventually(t, id+" is requeued", func() bool {
		n, err := p.inbox.Requeue(t.Context(), inbox.KeyOf(inbox.Event{Consumer: billing, Source: orders, ID: id}))
		require.OK(t, err)

		return n == 1
	})
	s.awaitDrained(t)
}

func (s *shop) warningsOfOvertaking() int {
	return len(s.log.Warnings("overtaken"))
}
