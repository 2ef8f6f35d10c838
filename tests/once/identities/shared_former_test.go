package identities_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func orderOf(msg *message.Message) string { return msg.Metadata["order"] }

// wasOrderNumber replaces an id that the events of an order had in common.
var wasOrderNumber = inbox.WithFormerIdentity(func(msg *message.Message, ev inbox.Event) (inbox.Event, bool) {
	ev.ID = orderOf(msg)

	return ev, true
})

// writeAs returns a handler whose effect is the prefix and the event's id.
func (s *service) writeAs(prefix string) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		msg.Metadata.Set("effect", prefix+msg.UUID)

		return s.write(msg)
	}
}

func TestFormerIdentityThatSeveralEventsShare(t *testing.T) {
	t.Parallel()

	for mode, options := range modes {
		testdb.ForEach(t, engines, "both parts of a split handler get new events/"+mode, func(t *testing.T, db *testdb.DB) {
			old, split := newService(t, db), newService(t, db, wasBilling)
			toOld := old.start(t, "billing", "orders", old.writeAs("billed "), options...)
			toFirst := split.start(t, "invoicing", "orders", split.writeAs("invoiced "), options...)
			toSecond := split.start(t, "shipping", "orders", split.writeAs("shipped "), options...)

			toOld.DeliverIDs(t, "e1")
			toFirst.DeliverIDs(t, "e1", "e2")
			toSecond.DeliverIDs(t, "e1", "e2", "e2", "e3")
			toFirst.DeliverIDs(t, "e2", "e3", "e3")
			toOld.DeliverIDs(t, "e2", "e3")

			split.AwaitOnce(t, "billed e1", "invoiced e2", "shipped e2", "invoiced e3", "shipped e3")
			require.Equal(t, "warnings", len(split.Log.Errors()), 0)
		})

		testdb.ForEach(t, engines, "events with one former id are handled or reported/"+mode, func(t *testing.T, db *testdb.DB) {
			var collisions atomic.Int64

			counted := inbox.WithHooks(inbox.Hooks{Collision: func(context.Context, inbox.Event) { collisions.Add(1) }})
			old, changed := newService(t, db, inbox.WithEventID(orderOf), counted), newService(t, db, wasOrderNumber, counted)
			toOld := old.start(t, "billing", "orders", old.writeAs(""), options...)
			toNew := changed.start(t, "billing", "orders", changed.writeAs(""), options...)
			event := func(id, order string) *message.Message { return newMessage(id, id, "order", order) }

			toOld.Deliver(t, event("e1", "o1"))
			toNew.Deliver(t, event("e1", "o1"), event("e2", "o1"), event("e3", "o1"), event("e4", "o2"), event("e5", "o2"))

			for _, letter := range testdb.AwaitDead(t, changed.Inbox, 2) { // of e2 and e3
				_, err := changed.Inbox.Discard(t.Context(), letter.Key)
				require.OK(t, err)
			}

			changed.AwaitOnce(t, "e1", "e4", "e5")
			require.Equal(t, "collisions with the old record", collisions.Load(), 2)

			_, err := changed.Inbox.Erase(t.Context(), orderKey("o2"))
			require.OK(t, err)

			toNew.Deliver(t, event("e4", "o2"), event("e6", "o2"))
			toOld.Deliver(t, event("e7", "o2"))
			changed.AwaitOnce(t, "e1", "e4", "e5", "e6")
			require.Equal(t, "collisions, with that of the old process", collisions.Load(), 3)
		})
	}

	testdb.ForEach(t, engines, "a part that keeps the old name causes a warning", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, wasBilling)
		s.start(t, "billing", "orders", s.write).DeliverIDs(t, "e1")
		s.start(t, "shipping", "orders", s.write).DeliverIDs(t, "e1", "e2")
		s.awaitWarning(t, "former-name-in-use")
	})

	// On MySQL, the second copy must not read the placeholder before it waits, or its snapshot lacks what the first has committed.
	for name, firstResult := range map[string]error{"succeeds": nil, "fails": io.EOF} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, "a copy waits for an attempt that "+name, func(t *testing.T, db *testdb.DB) {
			newService(t, db, fixture.Consumer("invoicing"), wasBilling).deliver(t, newMessage("e1", "", "effect", "invoiced"))

			var (
				s            = newService(t, db, fixture.Consumer("shipping"), wasBilling)
				calls        atomic.Int64
				second       sync.WaitGroup
				secondResult error
			)

			ship := func(msg *message.Message) ([]*message.Message, error) {
				_, err := inbox.Once(msg.Context(), "ship", func(context.Context) ([]byte, error) {
					calls.Add(1)

					return nil, nil
				})

				return nil, errors.Join(err, s.write(msg))
			}

			_, err := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				second.Go(func() { _, secondResult = s.Inbox.Middleware(ship)(newMessage("e1", "")) })
				db.AwaitLock(t, "INSERT%")

				_, err := ship(msg)

				return nil, cmp.Or(err, firstResult)
			})(newMessage("e1", ""))
			second.Wait()

			require.ErrorIs(t, err, firstResult)
			require.OK(t, secondResult)
			require.Equal(t, "calls", calls.Load(), 1)
			db.RequireOnce(t, "invoiced", "e1")
		})
	}
}

func TestFormerIdentityLeavesNoCopyOfOutputs(t *testing.T) {
	t.Parallel()

	eventOf := func(id string) inbox.Event { return inbox.Event{Consumer: "billing", ID: id} }

	testdb.ForEach(t, engines, "after they are published", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Forget = time.Hour })
		s := newService(t, db, fixture.Consumer("billing"), wasOrderNumber)

		publisher := fixture.NewPublisher(t, s.Inbox, "events", gochannel.NewGoChannel(gochannel.Config{}, nil))

		unpublished := s.deliver(t, newMessage("e1", "", "order", "o1"))[0].UUID

		for id, order := range map[string]string{"e2": "o1", "e3": "o3"} {
			require.OK(t, fixture.Handle(s.Inbox, newMessage(id, "", "order", order), func(ctx context.Context) error {
				return publisher.Publish("invoices", message.NewMessageWithContext(ctx, "invoice "+id, nil))
			}))
		}

		require.Equal(t, "outputs, with a copy for each order", db.Count(t, "inbox_outputs"), 5)
		require.OK(t, publisher.Close())
		require.Equal(t, "outputs of the unpublished event, with their copy", db.Count(t, "inbox_outputs"), 2)
		require.Equal(t, "output for an old process",
			newService(t, db, fixture.Consumer("billing")).deliver(t, newMessage("o1", ""))[0].UUID, unpublished)
	})

	testdb.ForEach(t, engines, "after Erase", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"), wasOrderNumber)
		s.deliver(t, newMessage("e1", "", "order", "o1"))
		second := s.deliver(t, newMessage("e2", "", "order", "o1"))[0].UUID
		require.Equal(t, "outputs, with the first event's copy", db.Count(t, "inbox_outputs"), 3)

		erased, err := s.Inbox.Erase(t.Context(), inbox.KeyOf(eventOf("e1")))
		require.OK(t, err)
		require.Equal(t, "erased events", erased, 1)
		require.Equal(t, "outputs", db.Count(t, "inbox_outputs"), 1)
		require.Equal(t, "the other event's output", s.deliver(t, newMessage("e2", "", "order", "o1"))[0].UUID, second)

		s.deliver(t, newMessage("e1", "", "order", "o1"))
		s.deliver(t, newMessage("e3", "", "order", "o1"))
		db.RequireOnce(t, "e1", "e2", "e3")
	})

	testdb.ForEach(t, engines, "after Forget, which lets the event run again", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"), wasOrderNumber)
		s.deliver(t, newMessage("e1", "", "order", "o1"))

		_, err := s.Inbox.Forget(t.Context(), eventOf("e1"))
		require.OK(t, err)
		require.Equal(t, "outputs", db.Count(t, "inbox_outputs"), 0)

		s.deliver(t, newMessage("e1", "", "order", "o1", "effect", "again"))
		db.RequireOnce(t, "e1", "again")
	})
}

func TestFormerIdentityWithShardKeys(t *testing.T) {
	t.Parallel()

	byOrder := inbox.WithShardKey(func(msg *message.Message) (string, error) { return orderOf(msg), nil })

	for mode, options := range modes {
		testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, mode, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db, wasOrderNumber, byOrder)
			broker := s.start(t, "billing", "orders", s.write, options...)
			event := func(id string) *message.Message { return newMessage("o1/"+id, "", "order", "o1") } // also the ordering key

			broker.Deliver(t, event("e1"), event("e2"))
			s.AwaitOnce(t, "o1/e1", "o1/e2")

			_, err := s.Inbox.Erase(t.Context(), orderKey("o1"))
			require.OK(t, err)

			broker.Deliver(t, event("e1"), event("e3"))
			s.AwaitOnce(t, "o1/e1", "o1/e2", "o1/e3")
		})
	}
}
