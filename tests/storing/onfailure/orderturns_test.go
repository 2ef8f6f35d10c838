package onfailure_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// fromPreset returns the first message of a preset's ordering key. dispatchNext is called if the inbox asks for the next message.
func fromPreset(ctx context.Context, id, key string, dispatchNext func()) *message.Message {
	msg := message.NewMessage(id, nil)
	msg.SetContext(ordering.Start(key).Next().NewContext(ctx, msg, dispatchNext))

	return msg
}

func TestKeyOfAPreset(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "gives way to WithOrderingKey, and has one message in flight", func(t *testing.T, db *testdb.DB) {
		var asked atomic.Bool

		s, ask := newShop(t, db, "a1"), func() { asked.Store(true) }
		p := s.newProcess(t, inbox.WithBatching(8)).serve(t, s.handle, holdByLetter...)

		p.Deliver(t, fromPreset(t.Context(), "a1", "x", ask), fromPreset(t.Context(), "a2", "y", ask))
		p.Deliver(t, fromPreset(t.Context(), "b1", "x", ask))
		require.Equal(t, "commits", s.commitsOf(""), "b1")
		require.Equal(t, "the inbox has asked for a next message", asked.Load(), false)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "orders the messages of each shard key, and refuses none", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db, "a1")
		p := s.newProcess(t, byShard).serve(t, s.handle)

		for _, id := range []string{"a1", "a2", "b1"} {
			p.Deliver(t, fromPreset(t.Context(), id, "x", func() {}))
		}

		require.Equal(t, "commits", s.commitsOf(""), "b1")

		s.repair(t, p, "a1")
		require.Equal(t, "commits", s.commitsOf("a"), "a1 a2")
	})
}

func TestMessageBehindAnother(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "is nacked if the broker takes that message back", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		p := s.newProcess(t)
		_, err := p.inbox.AddConsumerHandler(p.router, billing, orders, p.Broker, s.handle, holdByLetter...)
		require.OK(t, err)
		p.router.AddMiddleware(running.Before(func(msg *message.Message) error {
			if msg.UUID != "a1" {
				return nil
			}

			<-msg.Context().Done()

			return msg.Context().Err()
		}))
		running.Run(t, p.router)

		ctx, takeBack := context.WithCancelCause(t.Context())
		first, second := message.NewMessageWithContext(ctx, "a1", nil), message.NewMessage("a2", nil)
		p.Broker <- first
		p.Broker <- second
		p.DeliverIDs(t, "b1") // so the inbox has both

		takeBack(ordering.ErrTakenBack)
		require.Await(t, "the first nack", first.Nacked())
		require.Await(t, "the second nack", second.Nacked())
		require.Equal(t, "calls", s.callsOf(""), "b1")
	})

	testdb.ForEach(t, testdb.All, "stays rejected if a middleware rejects it before its turn", func(t *testing.T, db *testdb.DB) {
		var rejected atomic.Bool

		s := newShop(t, db, "a1")
		p := s.newProcess(t)
		p.router.AddMiddleware(running.Before(func(msg *message.Message) error {
			if msg.UUID == "a2" && !rejected.Swap(true) {
				return inbox.Reject(msg.Context(), errNoCustomer)
			}

			return nil
		}))
		p.serve(t, s.handle, inbox.WithStoreOnFailure(), byLetter, inbox.WithStrictOrder())

		p.DeliverIDs(t, "a1", "a2", "a3")
		s.breakOnly()

		_, err := p.inbox.Requeue(t.Context(), keyOf("a1"))
		require.OK(t, err)
		testdb.AwaitDead(t, p.inbox, 1)
		require.Equal(t, "calls", s.callsOf("a"), "a1 a1")
	})
}
