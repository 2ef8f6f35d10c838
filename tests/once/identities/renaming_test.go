package identities_test

import (
	"database/sql"
	"io"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The cases follow "Changing the identity" in docs/renaming.md.
func TestTheStepsOfARenaming(t *testing.T) {
	t.Parallel()

	for mode, options := range modes {
		testdb.ForEach(t, engines, "only old events need the option/"+mode, func(t *testing.T, db *testdb.DB) {
			old, renamed, final := newService(t, db), newService(t, db, wasBilling), newService(t, db)
			old.start(t, "billing", "orders", old.write, options...).DeliverIDs(t, "old")

			toRenamed := renamed.start(t, "invoicing", "orders", renamed.write, options...)
			toRenamed.DeliverIDs(t, "old", "renamed")

			toFinal := final.start(t, "invoicing", "orders", final.write, options...)
			toFinal.DeliverIDs(t, "renamed", "final")
			toRenamed.DeliverIDs(t, "final")
			db.AwaitOnce(t, "old", "renamed", "final")

			toFinal.DeliverIDs(t, "old")
			db.AwaitEmptyQueue(t)
			require.Equal(t, "effects after too early a removal", db.Effects(t)["old"], 2)
		})
	}

	testdb.ForEach(t, engines, "a second change covers only the previous identity", func(t *testing.T, db *testdb.DB) {
		wasInvoicing := inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.Consumer = "invoicing"

			return ev, true
		})
		newService(t, db, fixture.Consumer("billing")).deliver(t, newMessage("old", ""))
		newService(t, db, fixture.Consumer("invoicing"), wasBilling).deliver(t, newMessage("renamed", ""))

		third := newService(t, db, fixture.Consumer("ledger"), wasInvoicing)
		third.deliver(t, newMessage("old", ""))
		third.deliver(t, newMessage("renamed", ""))
		require.Equal(t, "effects", db.Effects(t), map[string]int{"old": 2, "renamed": 1})
	})

	testdb.ForEach(t, engines, "an old process handles a requeued dead letter", func(t *testing.T, db *testdb.DB) {
		old, renamed := newService(t, db), newService(t, db, wasBilling)
		testdb.Bury(t, old.Inbox, "billing", "orders", io.EOF, newMessage("e1", ""))
		renamed.requeueDeadLetter(t)

		toRenamed := renamed.start(t, "invoicing", "orders", renamed.writeAs("new "))
		toRenamed.DeliverIDs(t, "e1", "e2")
		db.RequireOnce(t, "new e2")

		old.start(t, "billing", "orders", old.writeAs("old "))
		db.AwaitEmptyQueue(t)
		toRenamed.DeliverIDs(t, "e1")
		db.AwaitOnce(t, "old e1", "new e2")
	})

	testdb.ForEach(t, engines, "known producers change the id and the source", func(t *testing.T, db *testdb.DB) {
		former := inbox.WithFormerIdentity(func(msg *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.ID = msg.UUID
			ev.Source = "orders"

			return ev, msg.UUID != ""
		})
		cloudEvent := newMessage("u1", `{"specversion":"1.0","id":"c1","source":"/shop","type":"placed"}`)
		hadNoID := newMessage("", "", "MessageId", "m2")

		old, changed := newService(t, db), newService(t, db, inbox.WithKnownProducers(), former)
		old.start(t, "billing", "orders", old.write).Deliver(t, cloudEvent.Copy())
		changed.start(t, "billing", "orders", changed.write).Deliver(t, cloudEvent, hadNoID.Copy(), hadNoID)
		db.AwaitOnce(t, "u1", "m2")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "transaction options need the new name", func(t *testing.T, db *testdb.DB) {
		for name, want := range map[string]string{"billing": "read committed", "invoicing": "serializable"} {
			s := newService(t, db, wasBilling, inbox.WithConsumerTxOptions(name, &sql.TxOptions{Isolation: sql.LevelSerializable}))

			var level string

			s.start(t, "invoicing", "orders", func(msg *message.Message) error {
				tx, _ := inbox.TxFromContext(msg.Context())

				return tx.QueryRowContext(msg.Context(), "SHOW transaction_isolation").Scan(&level)
			}).DeliverIDs(t, name)
			require.Equal(t, "the level with options for "+name, level, want)
		}
	})
}

func TestErasingAndForgettingDuringARenaming(t *testing.T) {
	t.Parallel()

	former := inbox.Event{Consumer: "billing", ID: "e1"}
	current := inbox.Event{Consumer: "invoicing", ID: "e1"}

	testdb.ForEach(t, engines, "an event of an old process", func(t *testing.T, db *testdb.DB) {
		newService(t, db, fixture.Consumer("billing")).deliver(t, newMessage("e1", ""))
		renamed := newService(t, db, fixture.Consumer("invoicing"), wasBilling)

		require.Equal(t, "outputs after the new key", renamed.outputsAfterErasing(t, current), 1)
		require.Equal(t, "outputs after the former key", renamed.outputsAfterErasing(t, former), 0)

		for _, ev := range []inbox.Event{current, former} {
			_, err := renamed.Inbox.Forget(t.Context(), ev)
			require.OK(t, err)
			renamed.deliver(t, newMessage("e1", "", "effect", "forgotten as "+ev.Consumer))
		}

		db.RequireOnce(t, "e1", "forgotten as billing")
	})

	// Two separate consumers write the two records, so that no link joins them.
	testdb.ForEach(t, engines, "an event with two unlinked records", func(t *testing.T, db *testdb.DB) {
		newService(t, db, fixture.Consumer("billing")).deliver(t, newMessage("e1", ""))
		newService(t, db, fixture.Consumer("invoicing")).deliver(t, newMessage("e1", ""))
		renamed := newService(t, db, wasBilling)

		require.Equal(t, "outputs after the new key", renamed.outputsAfterErasing(t, current), 1)
		require.Equal(t, "outputs after both keys", renamed.outputsAfterErasing(t, former), 0)
	})
}

// The cases follow "Moving in from another inbox" in docs/renaming.md.
func TestTheStepsOfAnImport(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, engines, "an event needs its own time", func(t *testing.T, db *testdb.DB) {
		placedAt := time.Now().Add(-time.Hour)
		s := newService(t, db, inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return placedAt, true }))

		for id, at := range map[string]time.Time{"right": placedAt, "wrong": time.Now()} {
			_, err := s.Inbox.Import(t.Context(), func(yield func(inbox.Event, error) bool) {
				yield(inbox.Event{Consumer: "billing", Source: "orders", ID: id, Time: at}, nil)
			})
			require.OK(t, err)
		}

		s.start(t, "billing", "orders", s.write).DeliverIDs(t, "right", "wrong")
		db.RequireOnce(t, "wrong")
	})

	testdb.ForEach(t, engines, "an earlier dead letter needs the service's own check", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		testdb.Bury(t, s.Inbox, "billing", "orders", io.EOF, newMessage("e1", ""))
		s.requireImport(t, 0, "e1")
		s.requeueDeadLetter(t)
		s.start(t, "billing", "orders", s.writeAs("checked "))
		db.AwaitOnce(t, "checked e1")

		final := newService(t, db)
		final.start(t, "billing", "orders", final.writeAs("unchecked ")).DeliverIDs(t, "e1")
		db.AwaitOnce(t, "checked e1")
	})
}

func (s *service) requeueDeadLetter(t *testing.T) {
	t.Helper()

	_, err := s.Inbox.Requeue(t.Context(), testdb.Dead(t, s.Inbox)[0].Key)
	require.OK(t, err)
}

func (s *service) outputsAfterErasing(t *testing.T, ev inbox.Event) int {
	t.Helper()

	_, err := s.Inbox.Erase(t.Context(), inbox.KeyOf(ev))
	require.OK(t, err)

	return s.Count(t, "inbox_outputs")
}
