package prefetch_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// work knows which events must be handled, and which were. With the inbox, each must be handled once, whatever happens
// meanwhile.
type work struct {
	testing.TB
	db     *testdb.DB   // nil without a database
	inbox  *inbox.Inbox // nil without a database
	insert string

	mu      sync.Mutex
	ids     []string
	done    map[string]bool // committed; the ack follows
	runs    map[string]int  // of the handler
	effects map[string]int  // if there is no database
}

func newWork(t testing.TB, opts ...inbox.Option) *work {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.PQ)
	db.SetMaxOpenConns(24) // more than there are waiting handlers, each of which has a transaction
	db.SetMaxIdleConns(8)

	w := newWorkInMemory(t)
	w.db, w.inbox = db, db.New(t, opts...)
	w.insert = db.InsertEffect()

	return w
}

// newWorkInMemory is for tests in which no event may be delivered twice.
func newWorkInMemory(t testing.TB) *work {
	t.Helper()

	return &work{TB: t, done: map[string]bool{}, runs: map[string]int{}, effects: map[string]int{}}
}

// expect adds events that must be handled.
func (w *work) expect(ids ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.ids = append(w.ids, ids...)
}

// expectKeys adds n events of each key, such as k1-0. The keys take turns.
func (w *work) expectKeys(keys, n int) {
	for i := range n {
		for k := range keys {
			w.expect(fmt.Sprintf("k%d-%d", k, i))
		}
	}
}

func (w *work) isDone(id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	return w.done[id]
}

func (w *work) doneCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()

	return len(w.done)
}

func (w *work) runsOf(id string) int {
	w.mu.Lock()
	defer w.mu.Unlock()

	return w.runs[id]
}

// awaitDone waits until all expected events are done, except for these. It does not give up as long as there is
// progress.
func (w *work) awaitDone(except ...string) {
	w.Helper()

	w.mu.Lock()
	want := len(w.ids) - len(except)
	w.mu.Unlock()

	w.awaitDoneCount(want)
}

func (w *work) awaitDoneCount(want int) {
	w.Helper()

	for done := w.doneCount(); done < want; {
		require.Eventually(w, fmt.Sprintf("%d of %d are done", done+1, want), func() bool { return w.doneCount() > done })
		done = w.doneCount()
	}
}

// requireOnce fails unless each event has exactly one effect.
func (w *work) requireOnce() {
	w.Helper()

	if w.db != nil {
		w.db.RequireOnce(w, w.ids...)

		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	for _, id := range w.ids {
		if w.effects[id] != 1 {
			w.Errorf("%d effects of %s", w.effects[id], id)
		}
	}
}

// handler returns a handler as users write it. behave may be nil.
func (w *work) handler(behave func(*message.Message) error) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		w.mu.Lock()
		w.runs[msg.UUID]++
		w.mu.Unlock()

		if behave != nil {
			if err := behave(msg); err != nil {
				return err
			}
		}

		if w.db == nil {
			w.mu.Lock()
			defer w.mu.Unlock()

			w.effects[msg.UUID]++

			return nil
		}

		return inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			_, err := tx.ExecContext(context.WithoutCancel(msg.Context()), w.insert, msg.UUID)

			return err
		})
	}
}

// remember is a middleware that records which events are committed, before they are acked.
func (w *work) remember(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		out, err := next(msg)

		select {
		case <-msg.Nacked(): // refused, since one before it has failed
			return out, err
		default:
		}

		if err == nil {
			w.mu.Lock()
			w.done[msg.UUID] = true
			w.mu.Unlock()
		}

		return out, err
	}
}

// start runs a router with this subscriber, until stop is called or the test ends. This also closes the subscriber.
func (w *work) start(sub message.Subscriber, topic string, behave func(*message.Message) error) (stop func()) {
	w.Helper()

	router := message.NewDefaultRouter(watermill.NopLogger{})

	router.AddMiddleware(w.remember)

	if w.inbox != nil {
		router.AddMiddleware(w.inbox.Middleware)
	}

	router.AddConsumerHandler("billing", topic, sub, w.handler(behave))

	return w.run(router, sub)
}

// run runs a router until stop is called or the test ends, and then closes its subscriber.
func (w *work) run(router *message.Router, sub message.Subscriber) (stop func()) {
	w.Helper()

	stopRouter := running.Run(w, router)
	stop = sync.OnceFunc(func() {
		stopRouter()
		require.OK(w, sub.Close())
	})
	w.Cleanup(stop)

	return stop
}

// failUntil is the behaviour of a handler that fails for one event until it is mended.
func failUntil(mended *atomic.Bool, id string) func(*message.Message) error {
	return func(msg *message.Message) error {
		if msg.UUID == id && !mended.Load() {
			return errFails
		}

		return nil
	}
}

func ids(prefix string, n int) []string { return running.Numbered(prefix+"-%d", n) }
