package batching_test

import (
	"context"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// inLine returns messages of one ordering key, as a prefetching subscriber dispatches them.
func inLine(ids ...string) []*message.Message {
	return follow(context.Background(), func() {}, ids...)
}

// follow is inLine with the context of a router. next is called when the inbox lets the next message come.
func follow(ctx context.Context, next func(), ids ...string) []*message.Message {
	ticket := ordering.Unordered

	messages := deliveries(ids...)
	for _, msg := range messages {
		ticket = ticket.Next()
		msg.SetContext(ticket.NewContext(ctx, msg, next))
	}

	return messages
}

// notes has the handler note its runs in order.
func (s *station) notes() (runs func() []string) {
	var order running.List[string]

	s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
		order.Add(msg.UUID)

		return nil, nil
	}

	return order.All
}

func TestMessagesOfOneOrderingKey(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "share a transaction, in their order", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		runs := s.notes()
		requireOK(t, s.together(t, inLine("e3", "e1", "e2")...))
		s.requireShared(t, "e1", "e2", "e3")
		require.Equal(t, "runs", runs(), []string{"e3", "e1", "e2"})
	})

	testdb.ForEachDialect(t, "are refused behind one that fails, without an error", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", broken)
		messages := inLine("e1", "e2", "e3", "e4")
		results := s.together(t, messages...)
		require.ErrorIs(t, results[1].err, errBroken)
		requireOK(t, slices.Delete(results, 1, 2))
		require.Equal(t, "nacked", []bool{msgstate.IsNacked(messages[0]), msgstate.IsNacked(messages[2]), msgstate.IsNacked(messages[3])}, []bool{false, true, true})
		db.RequireOnce(t, "e1")
	})

	testdb.ForEachDialect(t, "are refused behind one that fails, even if one between them is a duplicate", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		requireOK(t, []result{s.deliver(delivery("e2"))})
		s.then = only("e1", broken)
		messages := inLine("e1", "e2", "e3")
		results := s.together(t, messages...)
		require.ErrorIs(t, results[0].err, errBroken)
		require.Equal(t, "nacked", []bool{msgstate.IsNacked(messages[1]), msgstate.IsNacked(messages[2])}, []bool{false, true})
		db.RequireOnce(t, "e2")
	})

	testdb.ForEachDialect(t, "are refused, without an error, if their time ends while they wait for each other", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(context.Background())
		s := newStation(t, db)
		messages := follow(ctx, func() {}, "e1", "e2")
		messages[0].SetContext(context.WithoutCancel(messages[0].Context()))
		q := s.enqueue(t, messages...)

		cancel()
		requireOK(t, []result{require.Await(t, "the second", q.done[1])})
		require.Equal(t, "the second is nacked", msgstate.IsNacked(messages[1]), true)
		q.start(t)
		requireOK(t, []result{require.Await(t, "the first", q.done[0])})
		db.RequireOnce(t, "e1")
	})

	testdb.ForEachDialect(t, "are refused, without an error, if their time ends when one before them has failed", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(context.Background())
		s := newStation(t, db)
		s.then = only("e1", broken)
		messages := follow(ctx, func() {}, "e1", "e2")
		require.ErrorIs(t, s.deliver(messages[0]).err, errBroken)

		q := s.enqueue(t, messages[1])

		cancel()
		requireOK(t, q.results(t))
		require.Equal(t, "nacked", msgstate.IsNacked(messages[1]), true)
		q.start(t)
	})

	testdb.ForEachDialect(t, "run their AfterCommit functions in order", func(t *testing.T, db *testdb.DB) {
		var ran running.List[string]

		s := newStation(t, db)
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			inbox.AfterCommit(msg.Context(), func(context.Context) { ran.Add(msg.UUID) })

			return nil, nil
		}

		ids := numbered(20)
		requireOK(t, s.together(t, inLine(ids...)...))
		require.Equal(t, "functions that ran", ran.All(), ids)
	})

	testdb.ForEachDialect(t, "keep their order if one cannot be claimed with the others", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		requireOK(t, []result{s.deliver(delivery("e1"))})
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = NULL") // as if it was stored, and its message is gone

		runs := s.notes()
		requireOK(t, s.together(t, inLine("e1", "e2")...))
		require.Equal(t, "runs", runs(), []string{"e1", "e2"})
	})

	testdb.ForEachDialect(t, "are not collected for a handler of many", func(t *testing.T, db *testdb.DB) {
		c := newCollector(t, db)
		requireOK(t, c.together(t, inLine("e1", "e2", "e3")...))
		require.Equal(t, "calls", c.calls, [][]string{{"e1"}, {"e2"}, {"e3"}})
	})

	t.Run("follow each other, unless they have outputs or are collected", func(t *testing.T) {
		t.Parallel()

		db := testdb.OpenWithEffects(t, testdb.SQLite)

		s, c := newStation(t, db), newCollector(t, db)
		with, without := running.HandlerContext(t, "invoices"), running.HandlerContext(t, "")
		followed := []string{}

		for _, d := range []struct {
			name string
			to   *station
			ctx  context.Context
		}{{"consumer", s, without}, {"publisher", s, with}, {"collector", c.station, without}, {"collector again", c.station, without}} {
			msg := follow(d.ctx, func() { followed = append(followed, d.name) }, d.name)[0]
			requireOK(t, []result{d.to.deliver(msg)})
		}

		require.Equal(t, "after which another one may come", followed, []string{"consumer", "collector"})
	})

	testdb.ForEach(t, testdb.Postgres, "wait for each other if their inboxes are not the same", func(t *testing.T, db *testdb.DB) {
		s, other := newStation(t, db), newStation(t, db, inbox.WithBatching(1))
		s.then = only("e1", broken)
		messages := inLine("e1", "e2")
		q := s.enqueue(t, messages[0])

		behind := other.deliverAsync(messages[1])
		q.start(t)
		require.ErrorIs(t, q.results(t)[0].err, errBroken)

		requireOK(t, []result{require.Await(t, "the one behind", behind)})
		require.Equal(t, "the one behind is nacked", msgstate.IsNacked(messages[1]), true)
		db.RequireOnce(t)
	})
}
