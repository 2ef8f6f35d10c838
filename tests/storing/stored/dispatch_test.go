package stored_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDispatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "has as many messages at a time as WithConcurrency says", pollingOften(func(t *testing.T, db *testdb.DB) {
		const concurrency = 3

		p := start(t, db.New(t), inbox.WithConcurrency(concurrency), inbox.WithIngest(10), retryAtOnce)
		ids := numbered("e", 30)

		go func() {
			for _, msg := range deliveries(ids...) {
				p.send(t, orders, msg)
			}
		}()

		var (
			mu       sync.Mutex
			running  int
			handlers sync.WaitGroup
		)

		full := make(chan struct{}) // closed when as many handlers run as may
		handle := func(msg *message.Message, fail bool) {
			mu.Lock()
			running++
			n := running

			if n == concurrency && !isClosed(full) {
				close(full)
			}
			mu.Unlock()

			require.Await(t, "the first handlers", full)

			leased := leasedNow(t, db)
			if n > concurrency || leased > concurrency {
				t.Errorf("%d messages are handled and %d are leased", n, leased)
			}

			mu.Lock()
			running--
			mu.Unlock()

			if fail {
				msg.Nack()
			} else {
				msg.Ack()
			}
		}

		failed := make(map[string]bool)

		for range 2 * len(ids) {
			msg := p.next(t)
			fail := !failed[msg.UUID] // each message fails once
			failed[msg.UUID] = true

			handlers.Go(func() { handle(msg, fail) })
		}

		handlers.Wait()
		awaitFinished(t, db, ids...)
	}))

	testdb.ForEachDialect(t, "uses the message in memory if a handler is free", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		countLeases(t, db)

		const messages = 30

		// Some are leased from the table, because the subscriber looks there once a second. On a busy machine a message may take
		// long enough to meet a look each time.
		group := 0
		require.Eventually(t, "most messages of a group are not leased from the table", func() bool {
			group++
			before := db.Count(t, "leases")

			for _, id := range numbered(fmt.Sprintf("e%d-", group), messages) {
				p.store(t, id)
				p.requireDispatched(t, id)
				awaitFinished(t, db, id)
			}

			return db.Count(t, "leases")-before <= messages/2
		})
	}))

	testdb.ForEachDialect(t, "begins with the oldest message", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithConcurrency(1))
		busy := p.receive(t, "busy")
		ids := numbered("e", 20)
		p.store(t, ids...)
		busy.Ack()

		p.requireDispatched(t, ids...)
	}))

	testdb.ForEachDialect(t, "finds messages that become due while there is always a backlog", pollingOften(func(t *testing.T, db *testdb.DB) {
		const early = "early"

		p := start(t, db.New(t), inbox.WithConcurrency(1))
		p.store(t, append(numbered("e", 20), early)...)
		p.next(t).Ack()
		p.next(t).Ack()
		setDue(t, db, early, -time.Hour)

		for n, deadline := 0, time.Now().Add(require.Patience); ; n++ {
			msg := p.next(t)
			if msg.UUID == early {
				msg.Ack()

				return
			}

			if time.Now().After(deadline) {
				t.Fatalf("%d messages were dispatched, and %s was not among them", n, early)
			}

			p.store(t, fmt.Sprintf("more%d", n))
			msg.Ack()
		}
	}))

	testdb.ForEachDialect(t, "continues in another process with what the first did not dispatch, oldest first", pollingOften(func(t *testing.T, db *testdb.DB) {
		ids := numbered("e", 20)
		p1 := start(t, db.New(t), inbox.WithConcurrency(4))
		p1.store(t, ids...)
		p1.close(t)

		p2 := start(t, another(t, db).New(t), inbox.WithConcurrency(len(ids)))

		for _, id := range ids {
			msg := p2.next(t)
			require.Equal(t, "message", msg.UUID, id)
			writeAndAck(t, db, msg)
		}

		awaitOnce(t, db, ids...)
	}))

	testdb.ForEachDialect(t, "is shared among processes", pollingOften(func(t *testing.T, db *testdb.DB) {
		ids := numbered("e", 20)
		p1 := start(t, db.New(t), inbox.WithConcurrency(10))
		p2 := start(t, another(t, db).New(t), inbox.WithConcurrency(10))
		p1.store(t, ids...)

		for range 10 { // neither process can have more, so each has half
			for _, p := range []*process{p1, p2} {
				require.OK(t, write(db, p.next(t), nil))
			}
		}

		db.RequireOnce(t, ids...)
	}))

	testdb.ForEachDialect(t, "only has messages of the subscribed topic", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "order1")
		p.close(t) // so that any process may lease it

		sub, b := newSubscriber(t, another(t, db).New(t), billing)
		refunds := subscribe(t, sub, "refunds")

		for _, msg := range deliveries("refund1", "refund2") {
			b.deliver(t, "refunds", msg)

			got := nextOf(t, refunds)
			require.Equal(t, "message", got.UUID, msg.UUID)
			got.Ack()
		}

		got := nextOf(t, subscribe(t, sub, orders))
		require.Equal(t, "message", got.UUID, "order1")
		got.Ack()
	}))

	// NServiceBus.NHibernate 117, MassTransit 3543
	testdb.ForEachDialect(t, "happens once for each consumer of a topic", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib, consumers := db.New(t), []string{billing, "shipping"}

		for _, consumer := range consumers {
			sub, b := newSubscriber(t, ib, consumer)
			subscribe(t, sub, orders)
			b.store(t, "e1", "e1")
			require.OK(t, closeAsync(t, sub)) // so that any process may lease it
		}

		requireRecorded(t, db, 2)

		for _, consumer := range slices.Backward(consumers) {
			sub, _ := newSubscriber(t, ib, consumer)
			msg := nextOf(t, subscribe(t, sub, orders))
			ev, _ := inbox.EventFromContext(msg.Context())
			require.Equal(t, "consumer", ev.Consumer, consumer)
			msg.Ack()
			require.OK(t, closeAsync(t, sub))
			require.Equal(t, "unprocessed events of "+consumer, db.Int(t, "SELECT count(*) FROM "+db.Table("inbox")+
				" WHERE consumer = $1 AND processed_at IS NULL", consumer), 0)
		}

		require.Equal(t, "messages left", unfinished(t, db), 0)
	}))

	// spring-modulith 1148
	testdb.ForEachDialect(t, "leases no more of a backlog than handlers are free", pollingOften(func(t *testing.T, db *testdb.DB) {
		p1 := start(t, db.New(t), inbox.WithConcurrency(1), inbox.WithIngest(20))
		p1.deliver(t, orders, deliveries(numbered("e", 300)...)...)
		p1.close(t)

		p2 := start(t, another(t, db).New(t), inbox.WithConcurrency(5))
		p2.next(t)
		require.Eventually(t, "five are leased", func() bool { return leasedNow(t, db) == 5 })

		for range 20 {
			p2.next(t).Ack()

			if n := leasedNow(t, db); n > 5 {
				t.Errorf("%d messages are leased", n)
			}
		}
	}))
}

func leasedNow(t testing.TB, db *testdb.DB) int {
	t.Helper()

	return db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_payloads")+" WHERE owner IS NOT NULL")
}

// countLeases makes the database insert a row into the table leases for each message that is leased after it was
// stored.
func countLeases(t testing.TB, db *testdb.DB) {
	t.Helper()
	db.Exec(t, "CREATE TABLE "+db.Table("leases")+" (n integer)")

	db = db.Backend(t)
	insert, when := fmt.Sprintf("INSERT INTO %s VALUES (1);", db.Table("leases")), "NEW.lease IS DISTINCT FROM OLD.lease"

	switch db.Engine.Dialect {
	case inbox.SQLite:
		db.Exec(t, "CREATE TRIGGER count AFTER UPDATE ON inbox_payloads WHEN "+when+" BEGIN INSERT INTO leases VALUES (1); END")

		return
	case inbox.MySQL:
		db.Exec(t, "CREATE TRIGGER "+db.Table("count")+" AFTER UPDATE ON "+db.Table("inbox_payloads")+" FOR EACH ROW IF NOT NEW.lease <=> OLD.lease THEN "+insert+" END IF")

		return
	}

	createTrigger(t, db, "count", "TRIGGER %s AFTER UPDATE ON "+db.Table("inbox_payloads")+" FOR EACH ROW", "IF "+when+" THEN "+insert+" END IF;")
}
