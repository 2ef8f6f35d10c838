package modes_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Both kinds of handlers do the same in each mode: those that use the transaction of the context, and those that only
// use InTx.
func TestHandlerDoesNotKnowItsMode(t *testing.T) {
	t.Parallel()

	for name, handler := range map[string]func(*testdb.DB) message.HandlerFunc{"TxFromContext": byTx, "InTx": byInTx} {
		for _, m := range []mode{sameTx, stored, storesFailures} {
			testdb.ForEachDialect(t, fmt.Sprintf("%s in %s", name, m), migrated(func(t *testing.T, db *testdb.DB) {
				w := newWorld(t, db)
				d := w.deploy(t, m, handling(handler(db)))

				d.deliver(t, "order-1", "order-2", "order-1")

				w.awaitDone(t, "order-1", "order-2")
				require.Equal(t, "runs", w.runs.of("order-1"), 1)
			}))
		}
	}

	testdb.ForEachDialect(t, "InTx in store-then-process without the middleware", migrated(func(t *testing.T, db *testdb.DB) {
		w := newWorld(t, db)
		d := w.deploy(t, storedPlain, handling(byInTx(db)), func(s *serviceSetup) { s.pub = nil })

		d.deliver(t, "order-1", "order-2", "order-1")

		require.Eventually(t, "both are handled", func() bool { return len(w.Effects(t)) == 2 })
		w.AwaitOnce(t, "order-1", "order-2")
	}))
}

// An event has the same key in both modes, whatever its id and source come from. So an event that was handled in one
// mode is a duplicate in the other.
func TestEventIsTheSameInBothModes(t *testing.T) {
	t.Parallel()

	for name, change := range map[string]func(*serviceSetup){
		"by default": func(*serviceSetup) {},
		"with an event time": with(inbox.WithEventTime(func(*message.Message) (time.Time, bool) {
			return time.Date(2026, 2, 3, 4, 5, 6, 7_000_000, time.UTC), true
		})),
		"with a consumer that is not the handler's name": func(s *serviceSetup) {
			s.handlerName = "anything"
			s.options = append(s.options, fixture.Consumer(billing))
		},
		"with a source that is made of what the router knows": with(inbox.WithSource(func(msg *message.Message) string {
			return message.SubscribeTopicFromCtx(msg.Context()) + "/" + message.HandlerNameFromCtx(msg.Context())
		})),
		"with ids and types of the user's": with(
			inbox.WithEventID(func(msg *message.Message) string { return "\x00\xff" + msg.Metadata.Get("event_id") }),
			inbox.WithEventType(func(msg *message.Message) string {
				return message.SubscribeTopicFromCtx(msg.Context()) + " " + string(msg.Payload)
			}),
		),
	} {
		for _, way := range [][2]mode{{sameTx, stored}, {stored, sameTx}, {storedPlain, sameTx}, {sameTx, storedPlain}} {
			testdb.ForEachDialect(t, fmt.Sprintf("%s, from %s to %s", name, way[0], way[1]), migrated(func(t *testing.T, db *testdb.DB) {
				w := newWorld(t, db)

				var told, seen running.List[inbox.Event]

				tell := func(_ context.Context, ev inbox.Event) { told.Add(ev) }
				note := func(s *serviceSetup) {
					s.handle, s.pub = seeing(db, &seen), nil
					s.options = append(s.options, inbox.WithHooks(inbox.Hooks{Processed: tell, Duplicate: tell}))
				}

				before := w.deploy(t, way[0], change, note)
				before.deliver(t, "order-1")
				require.Eventually(t, "it is handled", func() bool { return len(w.Effects(t)) == 1 })
				w.AwaitEmptyQueue(t)
				before.stop(t)

				after := w.deploy(t, way[1], change, note)
				after.deliver(t, "order-1")
				after.deliver(t, "order-2") // its id is the only difference
				require.Eventually(t, "it is handled", func() bool { return len(w.Effects(t)) == 2 })
				w.AwaitEmptyQueue(t)
				require.Eventually(t, "the hooks are told", func() bool { return len(told.All()) == 3 })

				events := told.All()
				require.Equal(t, "events of the duplicate", events[1], events[0])
				require.Equal(t, "events that the handlers have seen", seen.All(), []inbox.Event{events[0], events[2]})

				other := events[2]
				require.Equal(t, "another event", other.ID[len(other.ID)-7:], "order-2")
				require.Equal(t, "consumers", []string{events[0].Consumer, other.Consumer}, []string{billing, billing})
				require.Equal(t, "sources", events[0].Source, other.Source)
				require.Equal(t, "times", events[0].Time, other.Time)
			}))
		}
	}
}

// seeing returns a handler that writes an effect, and records what EventFromContext returns.
func seeing(db *testdb.DB, seen *running.List[inbox.Event]) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ev, _ := inbox.EventFromContext(msg.Context())
		seen.Add(ev)

		return nil, inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			return db.WriteEffect(context.WithoutCancel(msg.Context()), tx, fmt.Sprintf("%q", ev.ID))
		})
	}
}
