package stored_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// huge is a payload above the limit. Nothing reads it, so as a variable of the package it needs no memory. Allocating or copying
// as much can stop the whole process for seconds, in which the parallel tests lose their leases.
var huge [257 << 20]byte

// requireRedelivered stores and dispatches one message at a time. Without an ordering key, a message that is stored already
// leased may overtake a message that is being fetched.
func (p *process) requireRedelivered(t testing.TB, ids []string) {
	t.Helper()

	for _, id := range ids {
		p.store(t, id)
		p.requireDispatched(t, id)
	}
}

func TestStoreFailure(t *testing.T) {
	t.Parallel()

	// watermill 184, 192, 265
	testdb.ForEachDialect(t, "a message without an id becomes a dead letter, and is logged", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		p := start(t, db.New(t, inbox.WithLogger(logger)), inbox.WithIngest(4))
		good, bad := deliveries("e1", "e2"), delivery("")

		sendTogether(t, db, p, good[0], bad, good[1])
		requireAcked(t, append(good, bad)...)
		requireRecorded(t, db, 4)
		requireLogged(t, logger, inbox.ErrNoEventID.Error(), billing, orders)
		require.Equal(t, "dead letters", db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_payloads")+" WHERE dead_at IS NOT NULL"), 1)
	}))

	testdb.ForEachDialect(t, "a function of the user's that panics makes a dead letter of its message alone", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		id := func(msg *message.Message) string {
			if msg.UUID == "bad" {
				panic("cannot parse")
			}

			return msg.UUID
		}
		key := func(msg *message.Message) string {
			if msg.UUID == "worse" {
				panic("no key")
			}

			return ""
		}
		p := start(t, db.New(t, inbox.WithLogger(logger), inbox.WithEventID(id)), inbox.WithIngest(5), inbox.WithOrderingKey(key))
		good, bad := deliveries("e1", "e2"), deliveries("bad", "worse")

		sendTogether(t, db, p, good[0], bad[0], bad[1], good[1])
		requireAcked(t, append(good, bad...)...)
		requireRecorded(t, db, 5)
		requireLogged(t, logger, "cannot parse")
		requireLogged(t, logger, "no key")
	}))

	testdb.ForEachDialect(t, "a message that is too large is nacked alone, with the limit in the log", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		p := start(t, db.New(t, inbox.WithLogger(logger)), inbox.WithIngest(4))
		good, bad := deliveries("e1", "e2"), message.NewMessage("bad", huge[:])

		sendTogether(t, db, p, good[0], bad, good[1])
		requireAcked(t, good...)
		requireNacked(t, bad)
		requireRecorded(t, db, 3)

		limit := 256 << 20
		if db.IsVitess() {
			limit = 7.5 * (1 << 20)
		} else if db.Engine == testdb.MySQL {
			limit = db.Int(t, "SELECT @@max_allowed_packet") / 16 * 15
		}

		requireLogged(t, logger, "bad", fmt.Sprint(len(huge)), fmt.Sprint(limit))
	}))

	testdb.ForEachDialect(t, "a message that the database refuses is nacked alone, with the reason in the log", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		p := start(t, db.New(t, inbox.WithLogger(logger)), inbox.WithIngest(8))
		refuse(t, db, "INSERT", "inbox", "NEW.event_id = 'bad'")

		good, bad := deliveries(numbered("e", 6)...), delivery("bad")

		sendTogether(t, db, p, append(good[:6:6], bad)...)
		requireAcked(t, good...)
		requireNacked(t, bad)
		requireRecorded(t, db, 7)
		requireLogged(t, logger, "refused by a trigger")
	}))

	// requireNothingLost sends messages that cannot be stored, and again once they can.
	requireNothingLost := func(t *testing.T, p *process, db *testdb.DB, repair func()) {
		t.Helper()

		ids := numbered("e", 3)
		refused := deliveries(ids...)
		p.send(t, orders, refused...)
		requireNacked(t, refused...)
		repair()
		requireRecorded(t, db, 0)

		p.requireRedelivered(t, ids)
		awaitFinished(t, db, ids...)
	}

	testdb.ForEachDialect(t, "a commit that fails nacks the messages and loses nothing", pollingOften(func(t *testing.T, db *testdb.DB) {
		db.New(t)
		failing, repair := failCommits(t, db)
		logger := fixture.NewLog()
		requireNothingLost(t, start(t, failing.New(t, inbox.WithLogger(logger)), inbox.WithIngest(3)), db, repair)

		if len(logger.Errors()) == 0 {
			t.Error("nothing is logged")
		}
	}))

	// camel 24809
	testdb.ForEachDialect(t, "a table that is away for a while loses nothing", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithIngest(3))

		db.Exec(t, "ALTER TABLE "+db.Table("inbox")+" RENAME TO away")
		requireNothingLost(t, p, db, func() { db.Exec(t, "ALTER TABLE "+db.Table("away")+" RENAME TO inbox") })
	}))

	testdb.ForEachDialect(t, "a database that cannot be reached has everything nacked, and another process stores it", pollingOften(func(t *testing.T, db *testdb.DB) {
		unreachable := another(t, db)
		p1, p2 := start(t, unreachable.New(t), inbox.WithIngest(3)), start(t, db.New(t))

		require.OK(t, unreachable.Close())

		ids := numbered("e", 3)
		refused := deliveries(ids...)
		p1.send(t, orders, refused...)
		requireNacked(t, refused...)
		p2.requireRedelivered(t, ids)
	}))

	testdb.ForEachDialect(t, "a broker that refuses the subscription is an error, and one that ends by itself ends the messages", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		ib := db.New(t, inbox.WithLogger(logger))
		refusal := errors.New("no such queue")

		refusing := running.SubscriberFunc(func(context.Context, string) (<-chan *message.Message, error) { return nil, refusal })
		sub, err := ib.Subscriber(billing, refusing)
		running.CloseLater(t, sub, err)

		_, err = sub.Subscribe(t.Context(), orders)
		require.ErrorIs(t, err, refusal)
		require.ErrorNames(t, err, billing, orders)

		ending := newBroker()
		sub, err = ib.Subscriber(billing, running.SubscriberFunc(ending.Subscribe)) // which leaves closing to the test
		running.CloseLater(t, sub, err)

		messages := subscribe(t, sub, orders)
		require.OK(t, ending.Close())
		requireEnd(t, messages)

		requireLogged(t, logger, "the broker's", orders)
	}))
}

// Another process handles the event in same-transaction mode, as while a service moves to store-then-process.
func TestStoreOfAnEventThatIsBeingHandledElsewhere(t *testing.T) {
	t.Parallel()

	// handle returns another delivery of the event, when a handler has begun that ends with proceed.
	handle := func(t *testing.T, db *testdb.DB, id string) (again *message.Message, proceed func()) {
		t.Helper()

		ib := another(t, db).New(t, fixture.Consumer(billing))
		begun, ends := make(chan struct{}), make(chan struct{})
		msg := delivery(id)
		msg.Metadata.Set("event_source", orders)

		done := running.Go(func() error {
			return fixture.Handle(ib, msg, func(context.Context) error {
				close(begun)
				<-ends

				return nil
			})
		})

		require.Await(t, "the handler elsewhere", begun)

		return delivery(id), func() {
			close(ends)
			require.OK(t, require.Await(t, "the end of the handler elsewhere", done))
		}
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX, testdb.MySQL}, "holds up no others, not even those with its ordering key", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters)
		busy, proceed := handle(t, db, "k1")
		others := deliveries("k2", "k3", "e1", "4")

		p.send(t, orders, append([]*message.Message{others[0], busy}, others[1:]...)...)
		requireAcked(t, others...)
		require.Equal(t, "the event is acked, or nacked", running.IsAnswered(busy), false)
		proceed()
		requireAcked(t, busy)
		require.Equal(t, "stored messages", unfinished(t, db), len(others))
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "is repeated after a failure until that has ended", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithStoreOnFailure())
		busy, proceed := handle(t, db, "e1")
		waiting := func() int {
			return db.Int(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%' || $1 || '%'", db.Schema)
		}

		p.send(t, orders, busy)
		p.next(t).Nack()
		require.Eventually(t, "the store waits", func() bool { return waiting() > 0 })
		require.Eventually(t, "it makes a pause", func() bool { return waiting() == 0 })
		require.Equal(t, "the event is acked, or nacked", running.IsAnswered(busy), false)
		proceed()
		requireAcked(t, busy)
		require.Equal(t, "stored messages", unfinished(t, db), 0)
	})
}

// The connection breaks while the server commits. Whoever tries again finds the event on record.
func TestStoreWithoutAnAnswer(t *testing.T) {
	t.Parallel()

	drivers := []testdb.Engine{testdb.PQ, testdb.PGX}

	startOn := func(t *testing.T, db *testdb.DB, opts ...inbox.SubscriberOption) (*process, *wire.Wire) {
		t.Helper()
		db.New(t)

		pool, w := db.ThroughWire(t)

		return start(t, pool.New(t), append(opts, inbox.WithLease(time.Hour))...), w
	}

	testdb.ForEach(t, drivers, "dispatches the message at once, as its first attempt", func(t *testing.T, db *testdb.DB) {
		p, w := startOn(t, db, inbox.WithMaxAttempts(1))
		p.store(t, "e1")
		p.requireDispatched(t, "e1")
		awaitFinished(t, db, "e1") // so that the next one is leased when it is stored

		awaitHeld, release := holdStores(t, db)
		sent := delivery("e2")
		p.send(t, orders, sent)
		awaitHeld()
		w.Cut()
		release()
		requireAcked(t, sent)
		p.requireDispatched(t, "e2")
		awaitFinished(t, db, "e2")
	})

	testdb.ForEach(t, drivers, "after a failure keeps what the handler has decided", func(t *testing.T, db *testdb.DB) {
		p, w := startOn(t, db, inbox.WithStoreOnFailure())
		awaitHeld, release := holdStores(t, db)
		sent := delivery("e1")
		p.send(t, orders, sent)

		msg := p.next(t)
		require.ErrorIs(t, inbox.Reject(msg.Context(), errBroken), errBroken)
		msg.Nack()
		awaitHeld()
		w.Cut()
		release()
		requireAcked(t, sent)
		require.Equal(t, "attempts", awaitDead(t, db, "e1").attempts, 1)
	})
}
