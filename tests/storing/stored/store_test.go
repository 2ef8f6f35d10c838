package stored_test

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// sendTogether has messages in flight at once: while the storing of a first event is held up, they gather behind it. The
// process needs as many subscriptions to its broker as there are messages.
func sendTogether(t testing.TB, db *testdb.DB, p *process, messages ...*message.Message) {
	t.Helper()

	awaitHeld, release := holdStores(t, db)
	first := delivery("first")
	before := int(p.taken.Load())

	p.send(t, orders, first)
	awaitHeld()
	p.send(t, orders, messages...)
	p.awaitTaken(t, before+1+len(messages))

	for _, msg := range append(messages, first) {
		if running.IsAnswered(msg) {
			t.Errorf("message %q is answered before the transaction is committed", msg.UUID)
		}
	}

	release()
	requireAcked(t, first)
}

func TestStore(t *testing.T) {
	t.Parallel()

	for name, paused := range map[string]bool{"": false, ", also while a consumer that stores only failures is paused": true} {
		testdb.ForEachDialect(t, "messages in flight together become one transaction"+name, pollingOften(func(t *testing.T, db *testdb.DB) {
			ib, opts := db.New(t), []inbox.SubscriberOption{inbox.WithIngest(30), inbox.WithConcurrency(40)}
			if paused {
				require.OK(t, ib.Pause(t.Context(), billing))

				opts = append(opts, inbox.WithStoreOnFailure())
			}

			p := start(t, ib, opts...)
			messages := deliveries(numbered("e", 30)...)

			sendTogether(t, db, p, messages...)
			requireAcked(t, messages...)
			requireRecorded(t, db, 31)

			transaction := "xmin::text"
			if db.Engine.Dialect != inbox.Postgres {
				transaction = "received_at"
			}

			// The first and then the rest, unless a goroutine with a message in its hand was not scheduled for that long.
			if n := db.Int(t, "SELECT count(DISTINCT "+transaction+") FROM "+db.Table("inbox")); n > 4 {
				t.Errorf("%d transactions for 31 messages", n)
			}
		}))
	}

	testdb.ForEachDialect(t, "of one transaction leave each message its own bytes", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithIngest(30), inbox.WithConcurrency(5))
		p.store(t, "e7")

		messages := append(deliveries(numbered("e", 20)...), deliveries("e3", "e9")...) // three of them duplicates
		payloads := map[string]string{"first": "payload of first", "e7": "payload of e7"}

		for i, msg := range messages[:20] {
			msg.Payload = []byte(strings.Repeat(msg.UUID, i)) // the first has none
			if msg.UUID != "e7" {
				payloads[msg.UUID] = string(msg.Payload)
			}
		}

		messages[20].Payload, messages[21].Payload = messages[2].Payload, messages[8].Payload
		sendTogether(t, db, p, messages...)
		requireAcked(t, messages...)
		p.close(t) // so that nothing of it is in memory

		heir, got := start(t, another(t, db).New(t), inbox.WithConcurrency(len(payloads))), make(map[string]string)
		for range payloads {
			msg := heir.next(t)
			got[msg.UUID] = string(msg.Payload)
		}

		require.Equal(t, "payloads", got, payloads)
	}))

	testdb.ForEachDialect(t, "no message is acked before the commit", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		sent := deliveries("e1")

		sendTogether(t, db, p, sent...) // which looks
		requireAcked(t, sent...)
	}))

	testdb.ForEachDialect(t, "a stored event is on record as not processed until its message is acked", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		require.Equal(t, "processed", isProcessed(t, db, "e1"), false)
		require.Equal(t, "attempts", stored(t, db, "e1").attempts, 1)

		msg.Ack()
		awaitFinished(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "an ack of the broker's message does not end the message that is dispatched", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")

		msg := p.next(t)
		require.Equal(t, "answered", running.IsAnswered(msg), false)
		require.OK(t, msg.Context().Err())
		require.Equal(t, "payload", string(msg.Payload), "payload of e1")
	}))

	testdb.ForEachDialect(t, "the row says who is to handle what", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := delivery("e1")
		msg.Metadata = message.Metadata{"event_source": "shop", "event_type": "OrderPlaced"}

		p.deliver(t, orders, msg)
		require.Equal(t, "matching rows", db.Int(t, "SELECT count(*) FROM "+db.Table("inbox")+` WHERE consumer = 'billing'
			AND source = 'shop' AND event_id = 'e1' AND event_type = 'OrderPlaced'
			AND received_at IS NOT NULL AND processed_at IS NULL`), 1)

		ev, ok := inbox.EventFromContext(p.next(t).Context())
		require.Equal(t, "has an event", ok, true)
		require.Equal(t, "event", ev, inbox.Event{Consumer: billing, Source: "shop", ID: "e1", Type: "OrderPlaced"})
	}))
}
