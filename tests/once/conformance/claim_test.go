package conformance_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestClaim(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "fresh event is handled once and redeliveries are duplicates", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)

		for range 3 {
			deliverOK(t, ib, w.handle, delivery("e1"))
		}

		w.requireRuns(t, 1)
		db.RequireOnce(t, "e1")
		requireRecorded(t, db, 1)
	})

	testdb.ForEach(t, testdb.All, "the row says who handled what and that it is processed", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)

		msg := delivery("e1")
		msg.Metadata.Set("event_source", "shop")
		msg.Metadata.Set("event_type", "OrderPlaced")

		deliverOK(t, ib, newWorker(db).handle, msg)

		require.Equal(t, "matching rows", db.Int(t, "SELECT count(*) FROM "+db.Table("inbox")+` WHERE consumer = 'billing'
			AND source = 'shop' AND event_id = 'e1' AND event_type = 'OrderPlaced'
			AND received_at IS NOT NULL AND processed_at IS NOT NULL`), 1)

		var received, processed time.Time

		err := db.QueryRowContext(t.Context(), "SELECT received_at, processed_at FROM "+db.Table("inbox")).Scan(&received, &processed)
		require.OK(t, err)

		for _, at := range []time.Time{received, processed} {
			if ago := time.Since(at); ago < -time.Minute || ago > time.Minute {
				t.Errorf("time in the row is %s, which is %s ago", at, ago)
			}
		}
	})

	// NServiceBus.NHibernate 117, MassTransit 3543
	testdb.ForEach(t, testdb.All, "two consumers of one topic each handle an event once", func(t *testing.T, db *testdb.DB) {
		ib, s := db.New(t), newStation(t)
		s.AddMiddleware(ib.Middleware)

		for _, name := range []string{"billing", "shipping"} {
			s.AddConsumerHandler(name, "orders", s.pubsub, func(msg *message.Message) error {
				return effectNamed(db, msg.Context(), name)
			})
		}

		s.start(t)

		for range 3 {
			s.publish(t, "orders", delivery("e1"))
		}

		db.RequireOnce(t, "billing", "shipping")
		requireRecorded(t, db, 2)
	})

	testdb.ForEach(t, testdb.All, "two sources that use the same id make two events", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)
		h := func(msg *message.Message) ([]*message.Message, error) {
			return nil, effectNamed(db, msg.Context(), msg.Metadata.Get("event_source"))
		}

		for range 2 {
			for _, source := range []string{"shop", "store"} {
				msg := delivery("e1")
				msg.Metadata.Set("event_source", source)

				deliverOK(t, ib, h, msg)
			}
		}

		db.RequireOnce(t, "shop", "store")
	})

	testdb.ForEach(t, testdb.All, "two topics that carry the same id make two events", func(t *testing.T, db *testdb.DB) {
		ib, s := db.New(t, fixture.Consumer(billing)), newStation(t)
		s.AddMiddleware(ib.Middleware)

		for _, topic := range []string{"orders", "refunds"} {
			s.AddConsumerHandler(topic, topic, s.pubsub, func(msg *message.Message) error {
				return effectNamed(db, msg.Context(), topic)
			})
		}

		s.start(t)

		for range 2 {
			s.publish(t, "orders", delivery("1"))
			s.publish(t, "refunds", delivery("1"))
		}

		db.RequireOnce(t, "orders", "refunds")
	})

	testdb.ForEach(t, testdb.All, "another inbox on the same tables knows the event", func(t *testing.T, db *testdb.DB) {
		w := newWorker(db)

		for range 2 { // the second one is as after a restart
			deliverOK(t, newInbox(t, db), w.handle, delivery("e1"))
		}

		db.RequireOnce(t, "e1")
	})

	for name, before := range map[string][]string{"a fresh event": {"e0"}, "a duplicate": {"e0", "e0"}} {
		// camel 24809
		testdb.ForEach(t, testdb.All, "a claim that failed after "+name+" leaves nothing that hides the event later", func(t *testing.T, db *testdb.DB) {
			ib, w := newInbox(t, db), newWorker(db)

			for _, id := range before {
				deliverOK(t, ib, w.handle, delivery(id))
			}

			db.Exec(t, "ALTER TABLE "+db.Table("inbox")+" RENAME TO away")

			_, err := deliver(ib, w.handle, delivery("e1"))
			require.ErrorIs(t, err, inbox.ErrNotMigrated)

			db.Exec(t, "ALTER TABLE "+db.Table("away")+" RENAME TO inbox")

			for range 2 {
				deliverOK(t, ib, w.handle, delivery("e1"))
			}

			db.RequireOnce(t, "e0", "e1")
		})
	}
}

func testFreshCost(t *testing.T, db *testdb.DB, sent func() []string) {
	t.Helper()

	ib := newInbox(t, db)
	requireSent := func(id string, outputs []*message.Message, want ...string) {
		t.Helper()
		sent()

		deliverOK(t, ib, returning(db, outputs...).handle, delivery(id))

		got := sent()
		require.Equal(t, "number of statements "+strings.Join(got, "; "), len(got), len(want))

		for i, beginning := range want {
			if !strings.HasPrefix(strings.ToUpper(got[i]), strings.ToUpper(beginning)) {
				t.Errorf("statement %d is %s, want %s", i+1, got[i], beginning)
			}
		}
	}

	deliverOK(t, ib, newWorker(db).handle, delivery("prepares"))

	handling := []string{"BEGIN", "INSERT INTO " + db.Table("inbox") + " ", db.InsertEffect()}
	storing := []string{"INSERT INTO " + db.Table("inbox_outputs") + " "}

	if db.Engine.Dialect == inbox.SQLite { // it keeps fingerprints and the state of outputs in separate tables
		handling = slices.Insert(handling, 2, "REPLACE INTO "+db.Table("inbox_fingerprints")+" ")
		storing = append(storing, "REPLACE INTO "+db.Table("inbox_waiting")+" ")
	}

	ending := []string{"COMMIT"}

	if db.Engine.IsPgdriver() { // it writes the arguments into the text, and does not tell whether its transaction is open
		handling[2] = strings.TrimSuffix(handling[2], "$1)")
		ending = []string{"SELECT", "COMMIT"}
	}

	requireSent("e1", nil, slices.Concat(handling, ending)...)
	requireSent("e2", []*message.Message{delivery("o1"), delivery("o2")}, slices.Concat(handling, storing, ending)...)
}

func testDuplicateTakesNoXID(t *testing.T, db *testdb.DB) {
	t.Helper()

	ib, w := newInbox(t, db), newWorker(db)
	handle := func(id string) { deliverOK(t, ib, w.handle, delivery(id)) }
	next := func() int { return db.Int(t, "SELECT txid_snapshot_xmax(txid_current_snapshot())") }

	handle("x1")

	before := next()

	for range 20 {
		handle("x1")
	}

	require.Equal(t, "next transaction id after 20 duplicates", next(), before)
	handle("x2")
	require.Equal(t, "next transaction id after a fresh event", next(), before+1)
}
