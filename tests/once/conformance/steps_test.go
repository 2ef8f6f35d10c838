package conformance_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// toldOf returns a step as text. It fails if the step's values are not plausible.
func toldOf(t testing.TB, s inbox.Step) string {
	t.Helper()

	if s.Start.IsZero() || s.Took < 0 || time.Since(s.Start) < s.Took || len(s.Contexts) != len(s.Events) {
		t.Errorf("step %+v makes no sense", s)
	}

	line := string(s.Name)
	for _, ev := range s.Events {
		line += " " + ev.ID
	}

	if s.Err != nil {
		line += fmt.Sprintf(": %v", s.Err)
	}

	return line
}

func TestTimed(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "is called with the steps of each attempt, after its transaction", func(t *testing.T, db *testdb.DB) {
		type key struct{}

		var steps []string

		ib := newInbox(t, db, inbox.WithHooks(inbox.Hooks{Timed: func(s inbox.Step) {
			steps = append(steps, toldOf(t, s))

			require.Equal(t, "connections in use", db.Stats().InUse, 0)
			require.Equal(t, "value of the message's context", s.Contexts[0].Value(key{}), any("value"))
			require.OK(t, s.Contexts[0].Err())
		}}))
		requireTold := func(h message.HandlerFunc, id string, want ...string) {
			t.Helper()

			steps = nil

			ctx, cancel := context.WithCancel(context.WithValue(context.Background(), key{}, "value"))
			cancel()

			msg := deliveryWith(ctx, id)
			recovered(func() { _, _ = deliver(ib, h, msg) })
			require.Equal(t, "steps", steps, want)
		}

		requireTold(failing(db, errors.New("broken")).handle, "e1", "claim e1", "handler e1: broken")
		requireTold(func(*message.Message) ([]*message.Message, error) { panic("oops") }, "e1", "claim e1", "handler e1: handler panicked: oops")
		requireTold(failing(db, inbox.ErrSkip).handle, "e1", "claim e1", "handler e1: "+inbox.ErrSkip.Error())
		requireTold(newWorker(db).handle, "e1", "claim e1", "handler e1", "commit e1")
		requireTold(newWorker(db).handle, "e1", "claim e1") // a duplicate
	})

	testdb.ForEach(t, testdb.All, "measures how long each step takes", func(t *testing.T, db *testdb.DB) {
		const pause = 20 * time.Millisecond

		took := make(map[inbox.StepName]time.Duration)
		ib, w := newInbox(t, db, inbox.WithHooks(inbox.Hooks{Timed: func(s inbox.Step) { took[s.Name] = s.Took }})), newWorker(db)
		w.then = func(int, *message.Message) ([]*message.Message, error) {
			began := time.Now()
			require.Eventually(t, "a while passes", func() bool { return time.Since(began) > pause })

			return nil, nil
		}

		deliverOK(t, ib, w.handle, delivery("e1"))

		if took[inbox.StepHandler] < pause {
			t.Errorf("handler took %s, want at least %s", took[inbox.StepHandler], pause)
		}
	})
}

func TestHooksGivenTwice(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "are both called, even if the first one panics", func(t *testing.T, db *testdb.DB) {
		var calls []string

		note := func(what string) func(context.Context, inbox.Event) {
			return func(context.Context, inbox.Event) { calls = append(calls, what) }
		}
		ib := newInbox(t, db,
			inbox.WithHooks(inbox.Hooks{Processed: func(context.Context, inbox.Event) { panic("oops") }, Duplicate: note("first")}),
			inbox.WithHooks(inbox.Hooks{}),
			inbox.WithHooks(inbox.Hooks{
				Processed: note("processed"), Duplicate: note("second"),
				Timed: func(s inbox.Step) { calls = append(calls, string(s.Name)) },
			}),
			inbox.WithHooks(inbox.Hooks{Timed: func(s inbox.Step) { calls = append(calls, string(s.Name)+" again") }}))

		for range 2 {
			deliverOK(t, ib, newWorker(db).handle, delivery("e1"))
		}

		require.Equal(t, "calls", calls, []string{
			"claim", "claim again", "handler", "handler again", "commit", "commit again", "processed", "claim", "claim again", "first", "second",
		})
	})
}
