package identities_test

import (
	"io"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var (
	wasBilling = inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.Consumer, ev.Time = "billing", time.Time{}

		return ev, true
	})
	storeFirst = inbox.WithOrderingKey(func(msg *message.Message) string { return msg.UUID })
	modes      = map[string][]inbox.SubscriberOption{"direct": nil, "stored": {storeFirst}}
)

func TestFormerIdentityOldAndNewSideBySide(t *testing.T) {
	t.Parallel()

	for oldMode, oldOptions := range modes {
		for newMode, newOptions := range modes {
			testdb.ForEach(t, engines, oldMode+" to "+newMode, func(t *testing.T, db *testdb.DB) {
				old, renamed := newService(t, db), newService(t, db, wasBilling, withTime, inbox.WithBatching(10))
				toOld := old.start(t, "billing", "orders", old.write, oldOptions...)
				toNew := renamed.start(t, "invoicing", "orders", renamed.write, newOptions...)

				ids := running.Numbered("%d", 12)
				toOld.DeliverIDs(t, ids[:4]...)
				toNew.DeliverIDs(t, ids[:6]...)

				for _, id := range ids {
					racing := newMessage(id, "")
					toOld <- racing

					toNew.DeliverIDs(t, id)
					require.Await(t, "the ack", racing.Acked())
				}

				renamed.AwaitOnce(t, ids...)
			})
		}
	}
}

func TestFormerIdentity(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, engines, "both versions repeat each other's outputs", func(t *testing.T, db *testdb.DB) {
		old, renamed := newService(t, db, fixture.Consumer("billing")), newService(t, db, fixture.Consumer("invoicing"), wasBilling)
		event := func(id string) *message.Message { return newMessage(id, "", "event_source", "shop") }

		_, err := renamed.Inbox.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, io.EOF })(event("e1"))
		require.ErrorIs(t, err, io.EOF) // and both claims are rolled back

		first := old.deliver(t, event("e1"))[0].UUID
		require.Equal(t, "output", renamed.deliver(t, event("e1"))[0].UUID, first)

		second := renamed.deliver(t, event("e2"))[0].UUID
		require.Equal(t, "output", old.deliver(t, event("e2"))[0].UUID, second)

		broker, router, out := running.NewBroker(), message.NewDefaultRouter(nil), gochannel.NewGoChannel(gochannel.Config{}, nil)
		published := running.Collect(t, out, "invoices")
		_, err = renamed.Inbox.AddHandler(router, "invoicing", "orders", broker, "invoices", out, message.PassthroughHandler, storeFirst)
		require.OK(t, err)
		running.Run(t, router)
		broker.Deliver(t, event("e1"))
		require.Eventually(t, "an output", func() bool { return len(published()) > 0 })
		require.Equal(t, "output of a stored message", published()[0].UUID, first)
		renamed.AwaitOnce(t, "e1", "e2")
	})

	testdb.ForEach(t, engines, "a dead letter stays with its consumer", func(t *testing.T, db *testdb.DB) {
		testdb.Bury(t, db.New(t), "billing", "orders", io.EOF, newMessage("e1", ""))

		for _, options := range modes {
			s := newService(t, db, wasBilling)
			s.start(t, "invoicing", "orders", s.write, options...).DeliverIDs(t, "e1")
			require.Equal(t, "dead letters", len(testdb.Dead(t, s.Inbox)), 1)
			require.Equal(t, "records", db.Count(t, "inbox"), 1)
		}
	})
}

func TestFormerIdentityWithANewIdFunction(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.Default())
	wasUUID := inbox.WithFormerIdentity(func(msg *message.Message, ev inbox.Event) (inbox.Event, bool) {
		ev.ID = msg.UUID

		return ev, true
	})
	old, changed := newService(t, db, fixture.Consumer("billing")), newService(t, db, fixture.Consumer("billing"), inbox.WithKnownProducers(), wasUUID)
	timed := watermill.NewULID()

	old.deliver(t, newMessage("u1", "", "MessageId", timed))
	changed.deliver(t, newMessage("u1", "", "MessageId", timed))
	changed.deliver(t, newMessage("u2", "", "MessageId", "m2"))
	changed.deliver(t, newMessage("u3", "", "MessageId", "m2"))
	changed.deliver(t, newMessage("unchanged", ""))
	db.RequireOnce(t, "u1", "m2", "unchanged")

	_, err := changed.handle(newMessage("", "", "MessageId", "m3"))
	require.ErrorIs(t, err, inbox.ErrNoEventID)
	require.ErrorNames(t, err, "WithFormerIdentity")
}
