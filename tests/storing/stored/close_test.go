package stored_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// startClosing calls Close, and returns when the broker is closed. closed receives the result of Close.
func (p *process) startClosing(t testing.TB) (closed <-chan error) {
	t.Helper()

	closed = running.Go(p.subscriber.Close)
	require.Await(t, "the broker to be closed", p.closed)

	return closed
}

func TestClose(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "returns messages that no handler has taken: they are due at once, and the attempt does not count", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithConcurrency(3))
		ids := numbered("e", 5)
		p.store(t, ids...)
		require.Eventually(t, "three are leased", func() bool { return leasedNow(t, db) == 3 })
		p.close(t)

		for _, id := range ids {
			r := stored(t, db, id)
			require.Equal(t, "owner of "+id, r.owner, "")
			require.Equal(t, "attempts at "+id, r.attempts, 0)

			if wait := time.Until(r.due); wait > 2*time.Millisecond {
				t.Errorf("%s is due in %s", id, wait)
			}
		}
	}))

	// watermill 568, 669
	testdb.ForEachDialect(t, "waits for handlers without cancelling them, until their messages are completed in the table", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever)
		p.store(t, "acked", "inTx", "nacked")

		inHand := make(map[string]*message.Message)

		for range 3 {
			msg := p.next(t)
			inHand[msg.UUID] = msg
		}

		closed := p.startClosing(t)
		require.OK(t, write(db, inHand["inTx"], nil))

		for _, msg := range inHand {
			require.OK(t, msg.Context().Err())
		}

		inHand["acked"].Ack()
		inHand["inTx"].Ack()

		if isClosed(closed) {
			t.Error("closed before the last handler has finished")
		}

		inHand["nacked"].Nack()
		require.OK(t, require.Await(t, "the subscriber to close", closed))

		require.Equal(t, "acked is finished", isFinished(t, db, "acked"), true)
		require.Equal(t, "inTx is finished", isFinished(t, db, "inTx"), true)

		r := stored(t, db, "nacked")
		require.Equal(t, "attempts", r.attempts, 1)
		require.Equal(t, "owner", r.owner, "")
		db.RequireOnce(t, "inTx")
	}))

	testdb.ForEachDialect(t, "renews the leases of handlers that it waits for", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), safeLease)
		msg := p.receive(t, "e1")
		closed := p.startClosing(t)
		r := stored(t, db, "e1")

		for range 4 {
			before := r.due
			r = awaitRow(t, db, "e1", "the lease is renewed", func(r row) bool { return r.due.After(before) })
		}

		writeAndAck(t, db, msg)
		require.OK(t, require.Await(t, "the subscriber to close", closed))
		require.Equal(t, "finished", isFinished(t, db, "e1"), true)
	}))

	testdb.ForEachDialect(t, "stores messages that were delivered before, and leaves all others to the broker", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithIngest(4))
		awaitHeld, release := holdStores(t, db)

		sent := deliveries(numbered("e", 4)...)
		p.send(t, orders, sent[0])
		awaitHeld()
		p.send(t, orders, sent[1:]...)

		closed := p.startClosing(t)
		release()
		require.OK(t, require.Await(t, "the subscriber to close", closed))

		for _, msg := range sent {
			_, ok := find(t, db, msg.UUID)
			require.Equal(t, msg.UUID+" is stored", ok, isClosed(msg.Acked()))
		}
	}))

	testdb.ForEachDialect(t, "closes the channel of messages, and later calls of Subscribe fail", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		require.OK(t, closeAsync(t, p.subscriber))
		requireEnd(t, p.messages)

		_, err := p.subscriber.Subscribe(t.Context(), orders)
		require.ErrorNames(t, err, "closed")
		require.OK(t, closeAsync(t, p.subscriber)) // closes the broker once
	}))

	testdb.ForEachDialect(t, "returns if there are no subscriptions", pollingOften(func(t *testing.T, db *testdb.DB) {
		sub, b := newSubscriber(t, db.New(t), billing)
		require.OK(t, closeAsync(t, sub))
		require.Equal(t, "broker is closed", isClosed(b.closed), true)
	}))

	testdb.ForEachDialect(t, "happens to a single subscription when the context of its Subscribe ends", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		ctx, cancel := context.WithCancel(context.Background())
		refunds, err := p.subscriber.Subscribe(ctx, "refunds")
		require.OK(t, err)

		p.deliver(t, "refunds", delivery("e1"))

		msg := nextOf(t, refunds)
		cancel()
		require.OK(t, msg.Context().Err())
		writeAndAck(t, db, msg)
		requireEnd(t, refunds)

		require.Equal(t, "finished", isFinished(t, db, "e1"), true)
		p.store(t, "e2")
		p.requireDispatched(t, "e2")
	}))

	// watermill 568, 669
	testdb.ForEachDialect(t, "cancels handlers that take too long, and their nacks do not count as attempts", pollingOften(func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.CloseGrace = 100 * time.Millisecond })

		p := start(t, db.New(t), inbox.WithMaxAttempts(1))
		msg := p.receive(t, "e1")
		closed := p.startClosing(t)
		require.Await(t, "the end of the message's context", msg.Context().Done())
		msg.Nack()
		require.OK(t, require.Await(t, "the subscriber to close", closed))

		r := stored(t, db, "e1")
		require.Equal(t, "attempts", r.attempts, 0)
		require.Equal(t, "dead", r.dead, false)

		heir := start(t, another(t, db).New(t), inbox.WithMaxAttempts(1))
		heir.requireDispatched(t, "e1")
	}))

	testdb.ForEach(t, onlySQLite, "does not wait for ever if the broker keeps its channel open, and stores what that still delivers", func(
		t *testing.T, db *testdb.DB,
	) {
		db.SetTiming(t, func(d *timing.Durations) { d.CloseGrace, d.CloseTimeout = 4*time.Second, 5*time.Second })

		endless := make(chan *message.Message)
		b := running.SubscriberFunc(func(context.Context, string) (<-chan *message.Message, error) { return endless, nil })
		sub, err := db.New(t).Subscriber(billing, b)
		require.OK(t, err)

		messages := subscribe(t, sub, orders)
		sent := delivery("e1")
		endless <- sent

		requireAcked(t, sent)
		nextOf(t, messages).Ack()
		awaitFinished(t, db, "e1")

		closed := running.Go(sub.Close)

		late := delivery("e2")
		endless <- late

		requireAcked(t, late)
		require.OK(t, require.Await(t, "the subscriber to close", closed))
		stored(t, db, "e2")
	})
}
