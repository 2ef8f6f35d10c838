package proxies_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var asBilling = fixture.Consumer("billing")

func newInbox(t testing.TB, db *testdb.DB, opts ...inbox.Option) *inbox.Inbox {
	t.Helper()

	return db.New(t, append([]inbox.Option{asBilling}, opts...)...)
}

func deliver(ib *inbox.Inbox, h message.HandlerFunc, id string) ([]*message.Message, error) {
	return ib.Middleware(h)(message.NewMessage(id, nil))
}

// untilHandled delivers an event again after each error, as a broker does.
func untilHandled(ib *inbox.Inbox, h message.HandlerFunc, id string) error {
	for deadline := time.Now().Add(require.Patience); ; {
		if _, err := deliver(ib, h, id); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// charge returns a handler that writes its effect, and returns an output if it has a publish topic.
func charge(db *testdb.DB, runs *atomic.Int32) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		runs.Add(1)

		if err := db.WriteEffectInTx(msg.Context(), msg.UUID); err != nil {
			return nil, err
		}

		return message.Messages{message.NewMessage("receipt of "+msg.UUID, nil)}, nil
	}
}

// together calls fn at the same time for all ids, copies times for each.
func together(ids []string, copies int, fn func(id string) error) error {
	var (
		all   sync.WaitGroup
		begin = make(chan struct{})
		errs  = make([]error, len(ids)*copies)
	)

	for i := range errs {
		all.Go(func() {
			<-begin

			errs[i] = fn(ids[i%len(ids)])
		})
	}

	close(begin)
	all.Wait()

	return errors.Join(errs...)
}

// deliverTogether delivers copies of each event at the same time, each copy once.
func deliverTogether(ib *inbox.Inbox, h message.HandlerFunc, ids []string, copies int) error {
	return together(ids, copies, func(id string) error {
		_, err := deliver(ib, h, id)

		return err
	})
}

// requireAllOnce fails unless each event has one effect and one row in the ledger.
func requireAllOnce(t testing.TB, db *testdb.DB, ids ...string) {
	t.Helper()

	db.RequireOnce(t, ids...)
	require.Equal(t, "recorded events", db.Count(t, "inbox"), len(ids))
}

// retries returns an option that counts repeated attempts.
func retries(n *atomic.Int32) inbox.Option {
	return inbox.WithHooks(inbox.Hooks{Retried: func(context.Context, inbox.Event, error) { n.Add(1) }})
}
