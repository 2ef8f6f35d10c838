//go:build linux && !sharedservers

package outages_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestOnlyTheStandbyEndsTheWaitForIt(t *testing.T) {
	t.Parallel()

	primary := servers.NewPostgres(t.TempDir(), servers.Synchronous()...)
	defer func() { require.OK(t, primary.Kill()) }() // before the pools close, which would wait for stuck commits

	require.OK(t, primary.Start(t.Context()))

	single := newStandbyWaiter(t, primary, "single_duplicate")
	single.send(t.Context(), "old1")
	single.requireWait(t)
	single.interrupt(t, "pg_terminate_backend", 0)

	batch := newStandbyWaiter(t, primary, "batch_of_duplicates")
	batch.sendBatch(t, "old1", "old2")
	batch.requireWait(t)
	batch.interrupt(t, "pg_terminate_backend", 0)

	// A purge deletes the batch's first record after the batch has read it.
	purged := newStandbyWaiter(t, primary, "purged_duplicate")
	firstRecord := " FROM " + purged.local.Table("inbox") + " WHERE event_id = 'old1'"
	purge := purged.local.Hold(t, "SELECT true"+firstRecord+" FOR UPDATE")
	purged.sendBatch(t, "old1", "old2")
	require.Eventually(t, "the batch waits for the purge", func() bool {
		return purged.local.Int(t, "SELECT count(*) FROM pg_locks WHERE NOT granted") > 0
	})
	_, err := purge.ExecContext(t.Context(), "DELETE"+firstRecord)
	require.OK(t, err)
	require.OK(t, purge.Commit())
	purged.requireWait(t)

	// The server reports a cancelled wait as a success. The inbox suspects a commit after 1 s, and the next wait after 2 s.
	fresh := newStandbyWaiter(t, primary, "new_event")
	fresh.send(t.Context(), "new")
	fresh.requireWait(t)
	fresh.interrupt(t, "pg_cancel_backend", 1100*time.Millisecond)
	fresh.interrupt(t, "pg_cancel_backend", 2100*time.Millisecond)
	fresh.interrupt(t, "pg_terminate_backend", 0)

	standby, err := primary.StartStandby(t.Context(), t.TempDir())
	t.Cleanup(func() { require.OK(t, standby.Kill()) })
	require.OK(t, err)

	for _, w := range []*standbyWaiter{single, batch, purged, fresh} {
		require.Eventually(t, w.name+" is acked", func() bool { return w.acked.Load() == w.sent })
	}

	fresh.local.RequireOnce(t, "old1", "old2", "new")
}

// standbyWaiter is a consumer with one connection. Its events old1 and old2 are committed, but only on the primary.
type standbyWaiter struct {
	name   string
	local  *testdb.DB // its commits do not wait for the standby
	handle message.HandlerFunc
	gate   chan struct{} // the handler of the event "gate" sends, and then receives

	sent      int64
	acked     atomic.Int64
	waitBegan int // of the latest wait for the standby, in microseconds
}

func newStandbyWaiter(t *testing.T, primary *servers.Postgres, name string) *standbyWaiter {
	t.Helper()

	local := testdb.Reopen(t, testdb.PQ, primary.Addr()+"&synchronous_commit=local", name)
	local.Exec(t, "CREATE SCHEMA "+name)
	local.EffectsTable(t)

	handleLocally := local.New(t, asBilling).Middleware(writeEffect(local))
	for _, id := range []string{"old1", "old2"} {
		require.Equal(t, id+" is committed", deliverOnce(t.Context(), handleLocally, id), true)
	}

	db := testdb.Reopen(t, testdb.Postgres[0], primary.Addr()+"&application_name="+name, name)
	db.SetMaxOpenConns(1)

	ib, err := inbox.New(db.DB, inbox.Postgres, inbox.WithTable(db.Inbox()), inbox.WithBatching(8), asBilling,
		inbox.WithLogger(running.Log(t)))
	require.OK(t, err)

	w := &standbyWaiter{name: name, local: local, gate: make(chan struct{})}
	w.handle = ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if msg.UUID != "gate" {
			return writeEffect(db)(msg)
		}

		w.gate <- struct{}{}
		<-w.gate

		return nil, inbox.ErrSkip
	})

	return w
}

// send delivers an event in the background until it is acked.
func (w *standbyWaiter) send(ctx context.Context, id string) {
	w.sent++

	go func() {
		for ctx.Err() == nil {
			if deliverOnce(ctx, w.handle, id) {
				w.acked.Add(1)

				return
			}
		}
	}()
}

// sendBatch occupies the connection until all events are queued, so that they share a transaction.
func (w *standbyWaiter) sendBatch(t *testing.T, ids ...string) {
	t.Helper()

	go deliverOnce(t.Context(), w.handle, "gate")

	require.Await(t, "the gate's handler", w.gate)
	defer close(w.gate)

	for _, id := range ids {
		ctx, waits := running.NotifyWait(t.Context())
		w.send(ctx, id)
		require.Await(t, id+" to be queued", waits)
	}
}

const standbyWaits = " FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = $1"

// requireWait fails unless a new wait for the standby begins before any ack.
func (w *standbyWaiter) requireWait(t *testing.T) {
	t.Helper()

	const latest = "SELECT COALESCE(extract(epoch FROM max(query_start)) * 1e6, 0)::bigint" + standbyWaits

	previous := w.waitBegan

	require.Eventually(t, w.name+" waits for the standby", func() bool {
		w.waitBegan = w.local.Int(t, latest, w.name)

		return w.waitBegan > previous || w.acked.Load() > 0
	})
	require.Equal(t, "acks of "+w.name, w.acked.Load(), 0)
}

// interrupt ends the current wait with a server function once it has reached an age, and requires another wait.
func (w *standbyWaiter) interrupt(t *testing.T, function string, age time.Duration) {
	t.Helper()

	statement := "SELECT count(" + function + "(pid))" + standbyWaits + " AND query_start < now() - make_interval(secs => $2)"

	require.Eventually(t, w.name+" is interrupted", func() bool { return w.local.Int(t, statement, w.name, age.Seconds()) > 0 })
	w.requireWait(t)
}
