package inboxtest_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
)

// These tests check the limits that the documentation of RequireOnce names.

const countCharges = `SELECT count(*) FROM charges`

func TestOnlyDeliverRunsTheFunctionsOfAfterCommit(t *testing.T) {
	t.Parallel()

	var calls atomic.Int32

	env := newEnv(t)
	h := func(msg *message.Message) error {
		inbox.AfterCommit(msg.Context(), func(context.Context) { calls.Add(1) })

		return charge(msg)
	}

	inboxtest.RequireOnce(t, env, h, order("1"), inboxtest.Count(t, countCharges))

	if calls.Load() != 0 {
		t.Errorf("RequireOnce has made %d calls", calls.Load())
	}

	if _, err := inboxtest.Deliver(t, env, h, order("2")); err != nil || calls.Load() != 1 {
		t.Errorf("Deliver has made %d calls: %v", calls.Load(), err)
	}
}

func TestEachTableNeedsItsOwnTest(t *testing.T) {
	t.Parallel()

	for table, fails := range map[string]bool{"charges": false, "points": true} {
		env := newEnv(t)
		env.Exec(t, `CREATE TABLE points (order_id TEXT)`)

		h := func(msg *message.Message) error {
			err := charge(msg)
			_, _ = env.Inbox.DB().ExecContext(msg.Context(), `INSERT INTO points VALUES ('1')`)

			return err
		}

		failure := failureOf(t, func(t testing.TB) {
			t.Helper()
			inboxtest.RequireOnce(t, env, h, order("1"), inboxtest.Count(t, `SELECT count(*) FROM `+table))
		})
		if (failure != "") != fails {
			t.Errorf("the test of %s has the failure %q", table, failure)
		}
	}
}
