package conformance_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// forget reports whether the inbox knew the event that it has forgotten.
func forget(t testing.TB, ib *inbox.Inbox, ev inbox.Event) (known bool) {
	t.Helper()

	known, err := ib.Forget(t.Context(), ev)
	require.OK(t, err)

	return known
}

func TestForget(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "lets the event be handled again, with new outputs", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		w.then = func(run int, _ *message.Message) ([]*message.Message, error) {
			return message.Messages{delivery(map[int]string{1: "first", 2: "second"}[run])}, nil
		}

		for _, want := range []string{"first", "second"} {
			for range 2 {
				outputs := deliverOK(t, ib, w.handle, delivery("e1"))
				require.Equal(t, "outputs", running.UUIDs(outputs), []string{want})
			}

			require.Equal(t, "known", forget(t, ib, inbox.Event{Consumer: billing, ID: "e1"}), true)
			requireRecorded(t, db, 0)
			requireStoredOutputs(t, db, 0)
		}

		w.requireRuns(t, 2)
	})

	testdb.ForEach(t, testdb.All, "returns false for an unknown event, and does not affect others", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), returning(db, delivery("o1"))

		deliverOK(t, ib, w.handle, delivery("e1"))

		for _, ev := range []inbox.Event{
			{Consumer: billing, ID: "e2"},
			{Consumer: "shipping", ID: "e1"},
			{Consumer: billing, Source: "shop", ID: "e1"},
			{Consumer: billing, ID: "e1", Time: time.Now()}, // as with WithEventTime
		} {
			require.Equal(t, "known", forget(t, ib, ev), false)
		}

		requireRecorded(t, db, 1)
		requireStoredOutputs(t, db, 1)
	})

	testdb.ForEach(t, testdb.All, "accepts the event that EventFromContext returns", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return time.UnixMilli(1_700_000_000_000), true }))

		for _, id := range append([]string{watermill.NewUUID()}, oddIDs...) {
			var seen inbox.Event

			deliverOK(t, ib, func(msg *message.Message) ([]*message.Message, error) {
				seen, _ = inbox.EventFromContext(msg.Context())

				return nil, nil
			}, delivery(id))

			require.Equal(t, "known", forget(t, ib, seen), true)
		}

		requireRecorded(t, db, 0)
	})

	testdb.ForEach(t, testdb.All, "returns an error without an id, a consumer, or tables", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)

		_, err := ib.Forget(context.Background(), inbox.Event{Consumer: billing})
		require.ErrorIs(t, err, inbox.ErrNoEventID)

		_, err = ib.Forget(context.Background(), inbox.Event{ID: "e1"})
		require.ErrorIs(t, err, inbox.ErrNoConsumer)

		bare, err := inbox.New(db.DB, db.Engine.Dialect, inbox.WithTable(db.Schema+".elsewhere"))
		require.OK(t, err)

		_, err = bare.Forget(context.Background(), inbox.Event{Consumer: billing, ID: "e1"})
		require.ErrorIs(t, err, inbox.ErrNotMigrated)
	})
}
