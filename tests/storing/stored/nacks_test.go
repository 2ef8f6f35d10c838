package stored_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// lingering is a broker that keeps delivering after the end of its subscription's context, until it is closed.
type lingering struct {
	*broker

	ending <-chan struct{}
}

func (l *lingering) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	l.ending = ctx.Done()

	return l.broker.Subscribe(context.WithoutCancel(ctx), topic)
}

// Close leaves closing to the test.
func (*lingering) Close() error { return nil }

// startLingering starts a process on a lingering broker. shutDown returns once the shutdown has begun.
func startLingering(t *testing.T, db *testdb.DB, opts ...inbox.SubscriberOption) (p *process, shutDown func()) {
	t.Helper()

	ib := db.New(t)
	b := &lingering{broker: newBroker()}
	sub, err := ib.Subscriber(billing, b, opts...)
	require.OK(t, err)

	p = &process{Inbox: ib, broker: b.broker, subscriber: sub}
	t.Cleanup(func() {
		require.OK(t, p.Close())
		p.close(t)
	})

	ctx, cancel := context.WithCancel(t.Context())
	p.messages, err = sub.Subscribe(ctx, orders)
	require.OK(t, err)

	return p, func() {
		cancel()
		require.Await(t, "the shutdown", b.ending)
	}
}

// offer sends a delivery of an event, and returns it without waiting for an answer.
func (p *process) offer(t *testing.T, id string) *message.Message {
	t.Helper()

	msg := delivery(id)
	p.send(t, orders, msg)

	return msg
}

func TestAShutdownNacksAMessage(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "that waits for another transaction", func(t *testing.T, db *testdb.DB) {
		p, shutDown := startLingering(t, db)
		elsewhere := fixture.New(t, another(t, db), fixture.Consumer(billing), fixture.Source(orders))

		require.ErrorIs(t, elsewhere.Handle("e1", func(context.Context) error {
			locked := p.offer(t, "e1")
			p.store(t, "e2") // so e1 is waiting in the background
			shutDown()
			requireNacked(t, locked)

			return errBroken
		}), errBroken)
	})

	testdb.ForEach(t, onlySQLite, "that the database refuses", func(t *testing.T, db *testdb.DB) {
		p, shutDown := startLingering(t, db)
		refuse(t, db, "INSERT", "inbox", "NEW.event_id = 'e1'")
		shutDown()
		requireNacked(t, p.offer(t, "e1"))
	})

	testdb.ForEach(t, onlySQLite, "that no handler has taken", func(t *testing.T, db *testdb.DB) {
		p, shutDown := startLingering(t, db, inbox.WithStoreOnFailure())
		sent := p.offer(t, "e1")
		shutDown()
		requireNacked(t, sent)
	})

	testdb.ForEach(t, onlySQLite, "that arrives late with an ordering key", func(t *testing.T, db *testdb.DB) {
		p, shutDown := startLingering(t, db, inbox.WithStoreOnFailure(), byLetters)
		shutDown()
		requireNacked(t, p.offer(t, "k1"))
	})

	testdb.ForEach(t, onlySQLite, "whose handler does not return", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.CloseTimeout = time.Millisecond })
		p, shutDown := startLingering(t, db, inbox.WithStoreOnFailure())
		sent := p.offer(t, "e1")
		p.next(t)
		shutDown()
		requireNacked(t, sent)
	})

	testdb.ForEach(t, onlySQLite, "that meets an open circuit breaker", func(t *testing.T, db *testdb.DB) {
		p, shutDown := startLingering(t, db, inbox.WithStoreOnFailure())
		sent := p.offer(t, "e1")
		msg := p.next(t)
		shutDown()

		_, err := inbox.RecordErrors(func(*message.Message) ([]*message.Message, error) { return nil, gobreaker.ErrOpenState })(msg)
		require.ErrorIs(t, err, gobreaker.ErrOpenState)
		msg.Nack()
		requireNacked(t, sent)
	})
}

func TestAMessageThatCannotBeStoredIsNacked(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, onlySQLite, "with its duplicate in the same batch", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithIngest(3))
		refuse(t, db, "INSERT", "inbox", "NEW.event_id = 'e1'")

		sent := deliveries("e1", "e1")
		sendTogether(t, db, p, sent...)
		requireNacked(t, sent...)
	})

	testdb.ForEach(t, onlySQLite, "after its failure", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithStoreOnFailure())
		refuse(t, db, "INSERT", "inbox", "NEW.event_id = 'e1'")

		sent := p.offer(t, "e1")
		p.next(t).Nack()
		requireNacked(t, sent)
	})

	testdb.ForEach(t, onlySQLite, "as a redelivery", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithStoreOnFailure())
		refuse(t, db, "INSERT", "inbox", "NEW.event_id = 'e1'")

		sent := delivery("e1")
		sent.Metadata.Set("nats_redelivered", "true")
		p.send(t, orders, sent)
		requireNacked(t, sent)
	})

	testdb.ForEach(t, onlySQLite, "behind a failed message of its key", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithStoreOnFailure(), byLetters, retryNever)
		fail := func(context.Context) error { return errBroken }

		first := p.offer(t, "k1")
		msg := p.next(t)
		require.ErrorIs(t, fixture.Handle(p.Inbox, msg, fail), errBroken)
		msg.Nack()
		requireAcked(t, first)
		refuse(t, db, "INSERT", "inbox", "NEW.event_id = 'k2'")

		second := p.offer(t, "k2")
		msg = p.next(t)
		require.OK(t, fixture.Handle(p.Inbox, msg, fail)) // the claim finds the key held, and skips the handler
		msg.Ack()
		requireNacked(t, second)
	})

	for part, table := range map[string]string{"dead letter": "inbox_payloads", "link": "inbox_steps"} {
		testdb.ForEach(t, onlySQLite, "as a collision whose "+part+" is refused", func(t *testing.T, db *testdb.DB) {
			p := start(t, db.New(t), inbox.WithCollisionDeadLetters())
			p.store(t, "e1")
			refuse(t, db, "INSERT", table, "EXISTS (SELECT 1 FROM inbox WHERE key = NEW.key AND consumer = 'billing')")

			colliding := message.NewMessage("e1", []byte("another payload"))
			p.send(t, orders, colliding)
			requireNacked(t, colliding)
		})
	}
}
