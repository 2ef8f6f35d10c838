package identities_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The cases follow docs/identity.md.
func TestTheAdviceOnIDFormats(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, engines, "services in one table need different handler names", func(t *testing.T, db *testdb.DB) {
		for _, c := range []struct{ prefix, handler string }{{"first ", "billing"}, {"same ", "billing"}, {"other ", "shipping"}} {
			s := newService(t, db)
			s.start(t, c.handler, "orders", s.writeAs(c.prefix)).DeliverIDs(t, "e1")
		}

		db.RequireOnce(t, "first e1", "other e1")
	})

	testdb.ForEach(t, engines, "the parts of a message need their own ids", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fixture.Consumer("billing"))
		split := func(msg *message.Message, ownIDs bool) {
			for _, position := range []string{"/1", "/2"} {
				part := msg.Copy()
				if ownIDs {
					part.Metadata.Set("event_id", msg.UUID+position)
				}

				s.deliver(t, part)
			}
		}

		for range 2 {
			split(newMessage("shared", ""), false)
			split(newMessage("own", ""), true)
		}

		db.RequireOnce(t, "shared", "own/1", "own/2")
	})

	testdb.ForEach(t, engines, "a requeued message gets its id from the extended function", func(t *testing.T, db *testdb.DB) {
		known, unknown := newMessage("u1", "", "first", "e1"), newMessage("u2", "", "second", "e2")

		t.Run("before the change", func(t *testing.T) { // its end stops the router
			old := newService(t, db, inbox.WithEventID(eventid.Header("first")))
			old.start(t, "billing", "orders", old.write).Deliver(t, known.Copy(), unknown.Copy())
		})

		s := newService(t, db, inbox.WithEventID(eventid.Header("first"), eventid.Header("second")))
		s.requeueDeadLetter(t)
		broker := s.start(t, "billing", "orders", s.write)
		db.AwaitOnce(t, "e1", "e2")

		broker.Deliver(t, known, unknown)
		db.AwaitOnce(t, "e1", "e2")
	})
}

// The cases follow "Late redeliveries" in docs/retention.md. A retention of 14 days has deleted the event's record.
func TestChangingTheRetentionAndTheAgeLimit(t *testing.T) {
	t.Parallel()

	const day = 24 * time.Hour

	for name, c := range map[string]struct {
		age, limit time.Duration
		want       error
	}{
		"the long limit repeats the event":        {15 * day, 29 * day, nil},
		"the short limit refuses it":              {15 * day, 13 * day, inbox.ErrTooOld},
		"the long limit refuses it 16 days later": {(15 + 16) * day, 29 * day, inbox.ErrTooOld},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, name, func(t *testing.T, db *testdb.DB) {
			placedAt := time.Now().Add(-c.age)
			timed := inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return placedAt, true })
			billing := fixture.Consumer("billing")

			newService(t, db, billing, timed).deliver(t, newMessage("e1", ""))
			db.Exec(t, "UPDATE "+db.Table("inbox")+" SET received_at = $1, processed_at = $1", placedAt)
			db.Exec(t, "DELETE FROM "+db.Table("inbox_outputs")) // a waiting output would keep the record

			_, err := db.New(t).Purge(t.Context(), 14*day)
			require.OK(t, err)
			require.Equal(t, "records", db.Count(t, "inbox"), 0)

			s := newService(t, db, billing, timed, inbox.WithRetention(30*day), inbox.WithRefuseOlderThan(c.limit))
			_, err = s.handle(newMessage("e1", ""))
			require.ErrorIs(t, err, c.want)
			require.Equal(t, "the event is repeated", db.Effects(t)["e1"] == 2, c.want == nil)
		})
	}
}

// The test follows "What is deleted" in docs/retention.md.
func TestALongerRetentionNeedsItsOwnTable(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.OpenWithEffects(t, testdb.PGX)

	for _, table := range []string{"inbox", "own_inbox"} {
		s := newService(t, db, inbox.WithTable(db.Schema+"."+table), inbox.WithRetention(30*24*time.Hour), fixture.Consumer("billing"))
		require.OK(t, s.Handle("e1", func(context.Context) error { return nil }))
		db.Exec(t, "UPDATE "+db.Table(table)+" SET received_at = $1, processed_at = $1", time.Now().Add(-48*time.Hour))
	}

	fixture.StartUpkeep(t, db.New(t, inbox.WithRetention(time.Hour)))
	require.Eventually(t, "the other service deletes the record in its table", func() bool { return db.Count(t, "inbox") == 0 })
	require.Equal(t, "records in the own table", db.Count(t, "own_inbox"), 1)
}
