package stored_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// told records the calls of hooks.
type told struct{ running.List[string] }

func (c *told) hooks() inbox.Hooks {
	event := func(name string) func(context.Context, inbox.Event) {
		return func(_ context.Context, ev inbox.Event) { c.Add(name + " " + ev.Consumer + " " + ev.ID) }
	}
	failure := func(name string) func(context.Context, inbox.Event, error) {
		return func(_ context.Context, ev inbox.Event, err error) {
			c.Add(fmt.Sprintf("%s %s %s: %v", name, ev.Consumer, ev.ID, err))
		}
	}

	return inbox.Hooks{
		Processed: event("processed"), Duplicate: event("duplicate"), Failed: failure("failed"), Retried: failure("retried"), Dead: failure("dead"),
	}
}

func TestHooks(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are called once with the outcome of each message", pollingOften(func(t *testing.T, db *testdb.DB) {
		for name, test := range map[string]struct {
			handle func(ib *inbox.Inbox, msg *message.Message)
			want   []string
		}{
			"ack":          {func(_ *inbox.Inbox, msg *message.Message) { msg.Ack() }, []string{"processed billing e"}},
			"InTx and ack": {func(_ *inbox.Inbox, msg *message.Message) { _ = write(db, msg, nil); msg.Ack() }, []string{"processed billing e"}},
			"middleware and ack": {func(ib *inbox.Inbox, msg *message.Message) {
				_ = returnInMiddleware(ib, msg, nil)
				msg.Ack()
			}, []string{"processed billing e"}},
			"nacks": {
				func(_ *inbox.Inbox, msg *message.Message) { msg.Nack() },
				[]string{"failed billing e: message was nacked", "failed billing e: message was nacked", "dead billing e: message was nacked"},
			},
			"errors": {func(ib *inbox.Inbox, msg *message.Message) {
				_ = returnInMiddleware(ib, msg, errBroken)
				msg.Nack()
			}, []string{"failed billing e: broken", "failed billing e: broken", "dead billing e: broken"}},
			"error acked outside": {func(ib *inbox.Inbox, msg *message.Message) {
				_ = returnInMiddleware(ib, msg, errBroken)
				msg.Ack()
			}, []string{"failed billing e: broken"}},
			"errors in InTx": {func(_ *inbox.Inbox, msg *message.Message) {
				_ = write(db, msg, errBroken)
				msg.Nack()
			}, []string{"failed billing e: broken", "failed billing e: broken", "dead billing e: broken"}},
			"skipped": {func(_ *inbox.Inbox, msg *message.Message) { _ = write(db, msg, inbox.ErrSkip); msg.Nack() }, nil},
		} {
			var calls told

			ib := db.New(t, inbox.WithHooks(calls.hooks()), inbox.WithTable(fmt.Sprintf("%s.of_%x", db.Schema, name)))
			p := start(t, ib, retryAtOnce, inbox.WithMaxAttempts(2))
			p.store(t, "e")

			for range max(1, len(test.want)-1) { // one per attempt
				test.handle(ib, p.next(t))
			}

			p.close(t)
			require.Equal(t, "hooks after "+name, calls.Take(), test.want)
		}
	}))

	testdb.ForEachDialect(t, "are called once for each duplicate", pollingOften(func(t *testing.T, db *testdb.DB) {
		var calls told

		p := start(t, db.New(t, inbox.WithHooks(calls.hooks())), inbox.WithIngest(4))
		sent := deliveries("e1", "e1", "e2")
		sendTogether(t, db, p, sent...)
		requireAcked(t, sent...)
		p.store(t, "e1")
		p.store(t, "e3")
		p.close(t)
		require.Equal(t, "hooks", calls.Take(), []string{"duplicate billing e1", "duplicate billing e1"})
	}))
}

func TestTimed(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "is called for storing, handling and completing", pollingOften(func(t *testing.T, db *testdb.DB) {
		var steps told

		ib := db.New(t, inbox.WithHooks(inbox.Hooks{Timed: func(s inbox.Step) {
			for _, ev := range s.Events {
				steps.Add(string(s.Name) + " " + ev.ID)
			}
		}}))
		p := start(t, ib)

		for name, test := range map[string]struct {
			handle func(msg *message.Message)
			want   []string
		}{
			"plain": {func(*message.Message) {}, []string{"store plain", "handler plain", "complete plain"}},
			"intx": {
				func(msg *message.Message) { require.OK(t, write(db, msg, nil)) },
				[]string{"store intx", "claim intx", "commit intx", "handler intx"},
			},
			"middleware": {func(msg *message.Message) {
				require.OK(t, returnInMiddleware(ib, msg, nil))
			}, []string{"store middleware", "claim middleware", "handler middleware", "commit middleware"}},
		} {
			p.store(t, name)

			msg := p.next(t)
			test.handle(msg)
			msg.Ack()

			var got []string

			require.Eventually(t, "the message of "+name+" is completed", func() bool {
				got = append(got, steps.Take()...)

				return len(got) == len(test.want)
			})
			require.Equal(t, "steps of "+name, got, test.want)
		}
	}))

	testdb.ForEachDialect(t, "is called once for messages that were stored together", pollingOften(func(t *testing.T, db *testdb.DB) {
		var steps told

		p := start(t, db.New(t, inbox.WithHooks(inbox.Hooks{Timed: func(s inbox.Step) {
			if s.Name == inbox.StepStore && len(s.Events) > 1 {
				steps.Add("together")
			}
		}})), inbox.WithIngest(8))
		sendTogether(t, db, p, deliveries("e1", "e2", "e3", "e4", "e5", "e6", "e7", "e8")...)
		p.close(t)

		if len(steps.Take()) == 0 {
			t.Error("no step told of several events")
		}
	}))
}

func TestLeaseLost(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "is called once for a message that another process has taken over", pollingOften(func(t *testing.T, db *testdb.DB) {
		var lost told

		p := start(t, db.New(t, inbox.WithHooks(inbox.Hooks{
			LeaseLost: func(_ context.Context, ev inbox.Event) { lost.Add(ev.ID) },
		})), safeLease)
		msg := p.receive(t, "e1")
		steal(t, db, "e1", time.Hour)
		requireLost(t, msg)
		msg.Nack()
		p.close(t)
		require.Equal(t, "leases lost", lost.Take(), []string{"e1"})
	}))
}
