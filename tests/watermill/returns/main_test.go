// Package returns_test tests messages that come back or go on with the handled message's id or metadata, and messages
// that no broker would deliver again.
package returns_test

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

// service is a router with the inbox's plugin. The test delivers each message itself.
type service struct {
	*fixture.Service

	db     *testdb.DB
	router *message.Router
	orders running.Broker
	broker *recorder
	events message.Publisher // of the inbox, in front of broker
}

func newService(t *testing.T) *service {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.Default())
	db.SetTiming(t, func(d *timing.Durations) {
		d.Resend = 100 * time.Millisecond
		d.Grace = 100 * time.Millisecond
	})

	s := &service{Service: fixture.New(t, db), db: db, router: running.NewRouter(t), orders: running.NewBroker(), broker: new(recorder)}
	s.router.AddPlugin(s.Inbox.Plugin)

	var err error

	s.events, err = s.Inbox.Publisher("events", s.broker)
	require.OK(t, err)

	return s
}

// deliver sends a copy of msg, and reports whether it was acked.
func deliver(t *testing.T, to running.Broker, msg *message.Message) bool {
	t.Helper()

	msg = msg.Copy()
	to <- msg

	isAcked := make(chan bool, 1)

	go func() {
		select {
		case <-msg.Acked():
			isAcked <- true
		case <-msg.Nacked():
			isAcked <- false
		}
	}()

	return require.Await(t, "the answer", isAcked)
}

// recorder is a publisher that keeps its messages.
type recorder struct {
	mu     sync.Mutex
	all    []*message.Message
	isDown bool

	failures atomic.Int32
}

func (r *recorder) Publish(_ string, messages ...*message.Message) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.isDown {
		r.failures.Add(1)

		return errors.New("the topic is missing")
	}

	for _, msg := range messages {
		r.all = append(r.all, msg.Copy())
	}

	return nil
}

func (*recorder) Close() error { return nil }

func (r *recorder) setDown(isDown bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.isDown = isDown
}

func (r *recorder) messages() []*message.Message {
	r.mu.Lock()
	defer r.mu.Unlock()

	return slices.Clone(r.all)
}

// await returns the message with the number n, which counts from 1.
func (r *recorder) await(t *testing.T, n int) *message.Message {
	t.Helper()
	require.Eventually(t, "a published message", func() bool { return len(r.messages()) >= n })

	return r.messages()[n-1]
}
