package stored_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// details returns the entry of an event with its history.
func (p *process) details(t testing.TB, id string) inbox.Entry {
	t.Helper()

	entries := testdb.Entries(t, p, inbox.Filter{Keys: []inbox.Key{eventKey(id)}})
	require.Equal(t, "entries of "+id, len(entries), 1)

	return entries[0]
}

// requireChanged runs an operator's action on events, and checks its count.
func requireChanged(t testing.TB, want int64, action func(context.Context, ...inbox.Key) (int64, error), ids ...string) {
	t.Helper()

	var keys []inbox.Key
	for _, id := range ids {
		keys = append(keys, eventKey(id))
	}

	n, err := action(t.Context(), keys...)
	require.OK(t, err)
	require.Equal(t, "changed events", n, want)
}

func outline(history []inbox.HistoryRecord) (lines []string) {
	for _, r := range history {
		lines = append(lines, fmt.Sprint(r.Kind, " ", r.Attempt))
	}

	return lines
}

func (p *process) failNext(t testing.TB, db *testdb.DB, cause error) {
	t.Helper()

	msg := p.next(t)
	require.ErrorIs(t, write(db, msg, cause), cause)
	msg.Nack()
}

func chargeWithoutCard(*message.Message) error { panic("no card") }

func TestHistory(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "has each attempt and each requeue", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce, inbox.WithMaxAttempts(2))
		begin := time.Now()

		p.store(t, "e1")
		p.failNext(t, db, errors.New("first cause"))
		p.die(t, db, "e1")
		requireChanged(t, 1, p.Requeue, "e1")

		msg := p.next(t)
		_ = inbox.RetryAfter(msg.Context(), time.Millisecond, errBroken)
		msg.Nack()
		p.failNext(t, db, errBroken)
		p.die(t, db, "e1")

		e := p.details(t, "e1")
		require.Equal(t, "history", outline(e.History), []string{"failed 1", "dead 2", "requeued 0", "postponed 1", "failed 1", "dead 2"})
		require.Equal(t, "first error", e.History[0].Error, "first cause")
		require.Equal(t, "payload", string(e.Message.Payload), "payload of e1")

		if r := e.History[0]; r.Duration <= 0 || r.At.Add(-r.Duration).Before(begin) || r.At.After(e.History[1].At) {
			t.Errorf("the first attempt took %s and ended at %s", r.Duration, r.At)
		}
	}))

	testdb.ForEachDialect(t, "is bounded, and keeps its beginning and the operator's actions", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce, inbox.WithMaxAttempts(20))
		p.store(t, "e1")

		for round := range 2 {
			if round > 0 {
				requireChanged(t, 1, p.Requeue, "e1")
			}

			for range 19 {
				p.failNext(t, db, errors.New(strings.Repeat("x", 2000)))
			}

			p.die(t, db, "e1")
		}

		e := p.details(t, "e1")
		lines := outline(e.History)
		require.Equal(t, "records", len(lines), 30)
		require.Equal(t, "kept", []string{lines[0], lines[8], lines[9], lines[29]}, []string{"failed 1", "dead 20", "requeued 0", "dead 20"})
		require.Equal(t, "payload", string(e.Message.Payload), "payload of e1")
		require.Equal(t, "the row is bounded too", db.Int(t, "SELECT length(message) FROM "+db.Table("inbox_payloads")) < 30*2200, true)
	}))

	testdb.ForEach(t, onlySQLite, "has the stack trace of a panic", func(t *testing.T, db *testdb.DB) {
		ib, broker := db.New(t), running.NewBroker()
		router := message.NewDefaultRouter(running.Log(t))

		_, err := ib.AddConsumerHandler(router, billing, orders, broker, chargeWithoutCard, inbox.WithMaxAttempts(1))
		require.OK(t, err)
		running.Run(t, router)
		broker.DeliverIDs(t, "e1")
		awaitDead(t, db, "e1")

		r := (&process{Inbox: ib}).details(t, "e1").History[0]
		function, _, _ := strings.Cut(r.Stack, "\n")
		require.Equal(t, "error", r.Error, "handler panicked: no card")
		require.Equal(t, "first frame", filepath.Ext(function), ".chargeWithoutCard")
	})

	testdb.ForEach(t, onlySQLite, "tells of an attempt whose process died", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever, inbox.WithMaxAttempts(5))
		p.store(t, "e1")
		p.failNext(t, db, errBroken)
		awaitRelease(t, db, "e1")
		db.Exec(t, "UPDATE "+db.Table("inbox_payloads")+" SET owner = queue, attempts = 2, due_at = "+at(db, 0))
		p.failNext(t, db, errBroken)
		awaitRelease(t, db, "e1")
		require.Equal(t, "history", outline(p.details(t, "e1").History), []string{"failed 1", "lease expired 2", "failed 3"})
	})

	testdb.ForEach(t, onlySQLite, "keeps the root cause of a long error", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever)
		p.store(t, "e1")
		p.failNext(t, db, fmt.Errorf("sending %s: no such host", strings.Repeat("ä\n", 5000)))

		text := awaitRelease(t, db, "e1").lastError
		if !strings.HasPrefix(text, "sending ä") || !strings.HasSuffix(text, ": no such host") || len(text) > 2000 {
			t.Errorf("the last error is %q", text)
		}
	})
}

func TestAttemptFromContext(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "has the number, the limit and the time of arrival", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce, inbox.WithMaxAttempts(2), inbox.WithStoreOnFailure())
		begin := time.Now()

		p.send(t, orders, delivery("e1"))

		msg := p.next(t)
		first, ok := inbox.AttemptFromContext(msg.Context())
		require.Equal(t, "first", []any{ok, first.Number, first.IsLast(), first.ReceivedAt.Before(begin)}, []any{true, 1, false, false})
		msg.Nack()

		last, _ := inbox.AttemptFromContext(p.next(t).Context())
		require.Equal(t, "last", last, inbox.Attempt{Number: 2, Limit: 2, ReceivedAt: p.details(t, "e1").ReceivedAt})
		require.Equal(t, "IsLast", last.IsLast(), true)

		_, ok = inbox.AttemptFromContext(t.Context())
		require.Equal(t, "outside a handler", ok, false)
	}))
}
