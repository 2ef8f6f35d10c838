package stored_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// awaitPauses returns when a process has noticed all earlier pauses. It pauses a consumer that stores only failures, and waits
// until that consumer stores a message instead of dispatching it.
func (p *process) awaitPauses(t *testing.T, operator *inbox.Inbox) {
	t.Helper()

	const probe = "probe"

	sub, b := newSubscriber(t, p.Inbox, probe, inbox.WithStoreOnFailure())
	dispatched := subscribe(t, sub, orders)
	require.OK(t, operator.Pause(t.Context(), probe))

	require.Eventually(t, "the process has noticed the pause", func() bool {
		msg := delivery(watermill.NewUUID())
		b.send(t, orders, msg)

		select {
		case direct := <-dispatched:
			direct.Ack()

			return false
		case <-msg.Acked():
			return true
		}
	})

	require.OK(t, closeAsync(t, sub)) // waits until the poll has reached the other subscriptions, too
	require.OK(t, operator.Resume(t.Context(), probe))
}

func TestPause(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "has a consumer take no more messages, in every process, while storing goes on", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		running := p.receive(t, "running")

		other, _ := newSubscriber(t, p.Inbox, "archive")
		archived := subscribe(t, other, "archived")
		operator := db.New(t)

		// requeue has the first process look at the database, since another one requeues something for it.
		requeue := func(id string) {
			testdb.Bury(t, operator, "archive", "archived", errBroken, delivery(id))

			n, err := operator.Requeue(t.Context(), testdb.Entries(t, operator, inbox.Filter{EventID: id})[0].Key)
			require.OK(t, err)
			require.Equal(t, "requeued", n, 1)
			nextOf(t, archived).Ack()
		}

		require.OK(t, operator.Pause(t.Context(), billing))
		require.OK(t, operator.Pause(t.Context(), billing)) // which changes nothing
		p.awaitPauses(t, operator)

		require.Equal(t, "paused consumers", statsOf(t, p.Inbox).Paused, []string{billing})

		running.Ack()
		p.store(t, "late1", "late2")

		second := start(t, db.New(t)) // it starts while the consumer is paused
		second.store(t, "late3")
		requeue("a1")
		require.Equal(t, "waiting", len(testdb.Entries(t, p, inbox.Filter{State: inbox.StateReceived, Consumer: billing})), 3)
		require.Eventually(t, "the running message is processed", func() bool {
			return len(testdb.Entries(t, p, inbox.Filter{State: inbox.StateProcessed, Consumer: billing})) == 1
		})

		require.OK(t, operator.Resume(t.Context(), billing))

		all := make(chan *message.Message, 3)
		for _, messages := range []<-chan *message.Message{p.messages, second.messages} {
			go func() {
				for msg := range messages {
					msg.Ack()
					all <- msg
				}
			}()
		}

		for range 3 {
			require.Await(t, "a message that was stored during the pause", all)
		}
	}))

	testdb.ForEach(t, onlySQLite, "has a consumer that stores only failures store all messages", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		require.OK(t, ib.Pause(t.Context(), billing))

		p := start(t, ib, inbox.WithStoreOnFailure())
		p.store(t, "e1")
		require.Equal(t, "waiting", len(testdb.Entries(t, p, inbox.Filter{State: inbox.StateReceived})), 1)

		require.OK(t, ib.Resume(t.Context(), billing))
		p.requireDispatched(t, "e1")
	})
}

func TestPauseNeedsAName(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, onlySQLite, "of a consumer", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		require.ErrorIs(t, ib.Pause(t.Context(), ""), inbox.ErrNoConsumer)
		require.ErrorIs(t, ib.Resume(t.Context(), "a\x00b"), inbox.ErrNoConsumer)
	})
}
