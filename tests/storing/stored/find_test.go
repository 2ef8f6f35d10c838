package stored_test

import (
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

func TestFind(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "returns the events that are on record, in the order of the given keys", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := mixed(t, db)
		keys := []inbox.Key{eventKey("waiting1"), eventKey("nobody"), eventKey("done1"), eventKey("dead1"), eventKey("leased1")}
		found := testdb.Entries(t, p, inbox.Filter{Keys: keys})

		var states []string
		for _, e := range found {
			states = append(states, fmt.Sprint(e.Event.ID, " ", e.State, " ", e.Message != nil))
		}

		require.Equal(t, "found", states, []string{"waiting1 waiting true", "done1 processed false", "dead1 dead true", "leased1 leased true"})

		require.Equal(t, "found of no key", len(testdb.Entries(t, p, inbox.Filter{Keys: []inbox.Key{}})), 0)
		require.Equal(t, "found of all", len(testdb.Entries(t, p, inbox.Filter{})), 6)
		require.Equal(t, "found of a consumer", len(testdb.Entries(t, p, inbox.Filter{Consumer: "nobody"})), 0)
		require.Equal(t, "found of a state", len(testdb.Entries(t, p, inbox.Filter{State: inbox.StateProcessed, Consumer: billing})), 1)
	}))

	testdb.ForEachDialect(t, "returns those that wait, also if only their outputs are not published", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := mixed(t, db)
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = received_at WHERE event_id IN ('waiting1', 'dead1')")

		waiting := testdb.Entries(t, p, inbox.Filter{State: inbox.StateWaiting})
		require.Equal(t, "waiting", len(waiting), 1)
		require.Equal(t, "event", waiting[0].Event.ID, "waiting1")
		require.Equal(t, "received", len(testdb.Entries(t, p, inbox.Filter{State: inbox.StateReceived, Limit: 1})), 1)

		db.Exec(t, "UPDATE "+db.Table("inbox_payloads")+" SET ordering_key = 1, due_at = NULL WHERE inbox_payloads.key = "+keyOf(db), "waiting1")
		require.Equal(t, "waiting behind another of their ordering key", len(testdb.Entries(t, p, inbox.Filter{State: inbox.StateWaiting})), 1)
	}))

	testdb.ForEachDialect(t, "finds events by their id alone", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := mixed(t, db)
		found := testdb.Entries(t, p, inbox.Filter{EventID: "waiting1"})
		require.Equal(t, "found", len(found), 1)
		require.Equal(t, "key", found[0].Key, eventKey("waiting1"))

		require.Equal(t, "found of nobody", len(testdb.Entries(t, p, inbox.Filter{EventID: "nobody"})), 0)
	}))

	testdb.ForEachDialect(t, "returns the outputs that are kept", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, fixture.Consumer(billing), fixture.Source(orders))
		_, err := ib.Middleware(func(*message.Message) ([]*message.Message, error) { return deliveries("o1", "o2"), nil })(delivery("e1"))
		require.OK(t, err)

		found := testdb.Entries(t, ib, inbox.Filter{Keys: []inbox.Key{eventKey("e1")}})
		require.Equal(t, "found", len(found), 1)
		require.Equal(t, "outputs", len(found[0].Outputs), 2)
		require.Equal(t, "the first", found[0].Outputs[0].UUID+string(found[0].Outputs[0].Payload), "o1payload of o1")
	}))
}

func TestAllDeadLetters(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	testdb.ForEachDialect(t, "returns all dead letters, from the oldest to the newest, if there is more than a page", pollingOften(func(t *testing.T, db *testdb.DB) {
		const letters = 450 // more than two pages

		ib := db.New(t)
		testdb.Bury(t, ib, billing, orders, errBroken, deliveries(running.Numbered("e%d", letters)...)...)
		payloads := db.Table("inbox_payloads")
		db.Exec(t, "UPDATE "+payloads+" SET dead_at = (SELECT at FROM (SELECT max(dead_at) AS at FROM "+payloads+") AS newest)") // as if they had died together

		var got int

		for e, err := range ib.Entries(t.Context(), inbox.Filter{State: inbox.StateDead}) {
			require.OK(t, err)
			require.Equal(t, "id", e.Event.ID, fmt.Sprint("e", got))
			require.Equal(t, "error", e.LastError, errBroken.Error())
			got++
		}

		require.Equal(t, "dead letters", got, letters)

		left := letters
		for e, err := range ib.Entries(t.Context(), inbox.Filter{State: inbox.StateDead, Newest: true, Brief: true, OlderThan: time.Nanosecond}) {
			require.OK(t, err)

			left--

			require.Equal(t, "id", e.Event.ID, fmt.Sprint("e", left))
			require.Equal(t, "has a message", e.Message != nil, false)
		}

		require.Equal(t, "dead letters that are missing", left, 0)

		for _, err := range ib.Entries(t.Context(), inbox.Filter{Newest: true}) {
			require.ErrorNames(t, err, "Filter.Newest", "dead")
		}

		for _, err := range ib.Entries(t.Context(), inbox.Filter{State: inbox.StateDead}) {
			require.OK(t, err)
			got++

			break
		}

		require.Equal(t, "one more, and no further", got, letters+1)
	}))

	testdb.ForEachDialect(t, "reads few at a time with their messages, which may be large", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		testdb.Bury(t, ib, billing, orders, errBroken, deliveries(running.Numbered("e%d", 30)...)...)

		read := 0

		for e, err := range ib.Entries(t.Context(), inbox.Filter{State: inbox.StateDead}) {
			require.OK(t, err)
			require.Equal(t, "has a message", e.Message != nil, true)

			if read++; read == 1 { // what is not read yet is gone
				db.Exec(t, "DELETE FROM "+db.Table("inbox_payloads"))
			}
		}

		require.Equal(t, "read at a time", read, 20)
	}))

	testdb.ForEachDialect(t, "lets the caller discard and requeue them meanwhile", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		testdb.Bury(t, ib, billing, orders, errBroken, deliveries(running.Numbered("e%d", 210)...)...)

		decided := 0

		for e, err := range ib.Entries(t.Context(), inbox.Filter{State: inbox.StateDead}) {
			require.OK(t, err)

			decide := ib.Requeue
			if decided%2 == 0 {
				decide = ib.Discard
			}

			n, err := decide(t.Context(), e.Key)
			require.OK(t, err)

			decided += int(n)
		}

		require.Equal(t, "decided", decided, 210)
		require.Equal(t, "left", len(testdb.Dead(t, ib)), 0)
	}))
}
