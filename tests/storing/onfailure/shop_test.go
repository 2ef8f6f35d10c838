package onfailure_test

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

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
	byShard      = inbox.WithShardKey(func(msg *message.Message) (string, error) { return letterOf(msg), nil })
	holdByLetter = []inbox.SubscriberOption{inbox.WithStoreOnFailure(), byLetter}
	retryByHand  = inbox.WithBackoff(time.Hour, time.Hour)
)

func keyOf(id string) inbox.Key {
	return inbox.KeyOf(inbox.Event{Consumer: billing, Source: orders, ID: id})
}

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

	inbox  *inbox.Inbox
	router *message.Router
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

// newProcess returns a process whose router has no handler yet.
func (s *shop) newProcess(t *testing.T, opts ...inbox.Option) shopProcess {
	t.Helper()

	return shopProcess{running.NewBroker(), s.New(t, append(opts, inbox.WithLogger(s.log))...), message.NewDefaultRouter(nil)}
}

// serve runs the process with the handler h, whose failed events wait for a requeue.
func (p shopProcess) serve(t *testing.T, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) shopProcess {
	t.Helper()

	_, err := p.inbox.AddConsumerHandler(p.router, billing, orders, p.Broker, h, append([]inbox.SubscriberOption{retryByHand}, opts...)...)
	require.OK(t, err)
	running.Run(t, p.router)

	return p
}

// start starts a process in which a failed message holds its letter.
func (s *shop) start(t *testing.T, opts ...inbox.SubscriberOption) shopProcess {
	t.Helper()

	return s.newProcess(t).serve(t, s.handle, slices.Concat(holdByLetter, opts)...)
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

// repair lets the failed event succeed now, and waits until all stored messages are done.
func (s *shop) repair(t *testing.T, p shopProcess, id string) {
	t.Helper()
	s.breakOnly()

	require.Eventually(t, id+" is requeued", func() bool {
		n, err := p.inbox.Requeue(t.Context(), keyOf(id))
		require.OK(t, err)

		return n == 1
	})
	s.AwaitEmptyQueue(t)
}

func (s *shop) warningsOfOvertaking() int {
	return len(s.log.Warnings("overtaken"))
}
