package batching_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMessagesInFlightTogether(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "share a transaction, and each has one effect", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		ids := numbered(20)
		requireOK(t, s.together(t, deliveries(ids...)...))
		s.requireShared(t, ids...)
		s.requireRuns(t, times(1, ids...))
		db.RequireOnce(t, ids...)
		s.requireRecorded(t, len(ids))
		s.requireIdle(t)
	})

	testdb.ForEachDialect(t, "are at most as many in a transaction as WithBatching says", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db, inbox.WithBatching(2))
		ids := numbered(5)
		requireOK(t, s.together(t, deliveries(ids...)...))
		s.requireShared(t, "e1", "e2")
		s.requireShared(t, "e3", "e4")

		require.Equal(t, "more than two share a transaction", s.txs["e1"] == s.txs["e3"] || s.txs["e3"] == s.txs["e5"], false)

		db.RequireOnce(t, ids...)
	})

	testdb.ForEachDialect(t, "do not wait for others to fill a batch", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		requireOK(t, []result{s.deliver(delivery("e1")), s.deliver(delivery("e2"))})

		require.Equal(t, "they share a transaction", s.txs["e1"] == s.txs["e2"], false)

		db.RequireOnce(t, "e1", "e2")
	})

	testdb.ForEachDialect(t, "keep their own contexts", func(t *testing.T, db *testdb.DB) {
		type key struct{}

		s := newStation(t, db)
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			ev, _ := inbox.EventFromContext(msg.Context())
			require.Equal(t, "event", ev.ID, msg.UUID)
			require.Equal(t, "value of the context", msg.Context().Value(key{}), any(msg.UUID))

			return nil, nil
		}

		messages := deliveries("e1", "e2", "e3")
		for _, msg := range messages {
			msg.SetContext(context.WithValue(context.Background(), key{}, msg.UUID))
		}

		requireOK(t, s.together(t, messages...))
		s.requireShared(t, "e1", "e2", "e3")

		for _, msg := range messages {
			if _, ok := inbox.TxFromContext(msg.Context()); ok {
				t.Error("the transaction is still in a context")
			}
		}
	})

	testdb.ForEachDialect(t, "do not share a transaction with those of another handler", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		other := newStation(t, db)
		other.pool, other.ib = s.pool, s.ib
		other.mw = s.ib.Middleware(other.handle)

		q := s.enqueue(t, deliveries("e1", "e2")...)
		o1 := other.deliverAsync(delivery("o1"))
		require.Eventually(t, "the other handler waits for the connection", func() bool { return s.pool.Stats().WaitCount > 0 })

		q.done = append(q.done, o1, other.wait(t, delivery("o2")), other.wait(t, delivery("o3")))
		q.start(t)
		requireOK(t, q.results(t))
		s.requireShared(t, "e1", "e2")
		other.requireShared(t, "o2", "o3")

		require.Equal(t, "both handlers have one transaction", s.txs["e1"] == other.txs["o2"], false)

		s.requireRuns(t, times(1, "e1", "e2"))
		other.requireRuns(t, times(1, "o1", "o2", "o3"))
	})
}

func TestAfterCommitInABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "runs after the commit, in order, and not for a run that was rolled back", func(t *testing.T, db *testdb.DB) {
		var (
			mu  sync.Mutex
			ran = make(map[string][]int)
		)

		s := newStation(t, db)
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			for n := range 3 {
				inbox.AfterCommit(msg.Context(), func(context.Context) {
					mu.Lock()
					defer mu.Unlock()

					ran[msg.UUID] = append(ran[msg.UUID], n)

					if db.Effects(t)[msg.UUID] != 1 {
						t.Error("it runs before the commit")
					}
				})
			}

			if msg.UUID == "e3" && run == 1 {
				return nil, errBroken
			}

			return nil, nil
		}

		requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))
		require.Equal(t, "functions that ran", ran, map[string][]int{"e1": {0, 1, 2}, "e2": {0, 1, 2}, "e3": {0, 1, 2}})
		s.requireRuns(t, times(2, "e1", "e2", "e3"))
	})
}

func TestHooksOfABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are called for each message", func(t *testing.T, db *testdb.DB) {
		var called running.List[string]

		note := func(what string) func(context.Context, inbox.Event) {
			return func(_ context.Context, ev inbox.Event) { called.Add(what + " " + ev.ID) }
		}
		failed := note("failed")

		s := newStation(t, db, inbox.WithHooks(inbox.Hooks{
			Processed: note("processed"), Duplicate: note("duplicate"),
			Failed: func(ctx context.Context, ev inbox.Event, _ error) { failed(ctx, ev) },
		}))
		s.then = only("e3", broken)

		requireOK(t, []result{s.deliver(delivery("e1"))})
		s.together(t, deliveries("e1", "e2", "e3")...)
		require.Equal(t, "hooks", slices.Sorted(slices.Values(called.All())), []string{"duplicate e1", "failed e3", "processed e1", "processed e2"})
	})
}

func TestTimedOverABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "reports one claim, one commit, and each handler", func(t *testing.T, db *testdb.DB) {
		var steps running.List[string]

		s := newStation(t, db, inbox.WithHooks(inbox.Hooks{Timed: func(step inbox.Step) {
			if len(step.Contexts) != len(step.Events) {
				t.Errorf("%d contexts of %d events", len(step.Contexts), len(step.Events))
			}

			steps.Add(fmt.Sprint(step.Name, " ", len(step.Events), " ", step.Err))
		}}))
		requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))

		// The first two steps are those of the gate, which was skipped.
		require.Equal(t, "steps", steps.All()[2:], []string{
			"claim 3 <nil>", "handler 1 <nil>", "handler 1 <nil>", "handler 1 <nil>", "commit 3 <nil>",
		})
	})
}
