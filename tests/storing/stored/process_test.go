package stored_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	billing = "billing"
	orders  = "orders"
)

// Settings of subscribers in tests that wait for the end of a lease, for renewals that must not come too late on a busy
// machine, for the next attempt, or for none of these.
var (
	shortLease  = inbox.WithLease(300 * time.Millisecond)
	safeLease   = inbox.WithLease(5 * time.Second)
	retryAtOnce = inbox.WithBackoff(time.Millisecond, time.Millisecond)
	retryNever  = inbox.WithBackoff(time.Hour, time.Hour)
)

// process is what one process of a service has: an inbox, and its subscriber on a broker, subscribed to orders.
type process struct {
	*inbox.Inbox
	*broker

	subscriber message.Subscriber
	messages   <-chan *message.Message

	mu     sync.Mutex
	inHand []*message.Message
}

// start subscribes to a broker of its own, and holds up to 16 messages unless opts say otherwise.
func start(t testing.TB, ib *inbox.Inbox, opts ...inbox.SubscriberOption) *process {
	t.Helper()

	sub, b := newSubscriber(t, ib, billing, append([]inbox.SubscriberOption{inbox.WithConcurrency(16)}, opts...)...)
	p := &process{Inbox: ib, broker: b, subscriber: sub, messages: subscribe(t, sub, orders)}
	t.Cleanup(func() { p.close(t) })

	return p
}

// newSubscriber returns a subscriber on a broker of its own, and closes the subscriber after the test.
func newSubscriber(t testing.TB, ib *inbox.Inbox, consumer string, opts ...inbox.SubscriberOption) (message.Subscriber, *broker) {
	t.Helper()

	b := newBroker()
	sub, err := ib.Subscriber(consumer, b, opts...)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, closeAsync(t, sub)) })

	return sub, b
}

func subscribe(t testing.TB, sub message.Subscriber, topic string) <-chan *message.Message {
	t.Helper()

	messages, err := sub.Subscribe(context.Background(), topic)
	require.OK(t, err)

	return messages
}

// close nacks what was not answered.
func (p *process) close(t testing.TB) {
	t.Helper()

	p.mu.Lock()
	defer p.mu.Unlock()

	for _, msg := range p.inHand {
		msg.Nack()
	}

	p.inHand = nil

	require.OK(t, closeAsync(t, p.subscriber))
}

func closeAsync(t testing.TB, sub message.Subscriber) error {
	t.Helper()

	return require.Await(t, "the subscriber to close", running.Go(sub.Close))
}

// crash closes a process as if it had died while it handled an event: the attempt counts, and its lease has expired.
func (p *process) crash(t testing.TB, db *testdb.DB, id string) {
	t.Helper()
	steal(t, db, id, time.Hour)
	p.close(t)
	setDue(t, db, id, -time.Second)
}

func (p *process) forget(t testing.TB, id string) (known bool) {
	t.Helper()

	known, err := p.Forget(t.Context(), eventOf(id))
	require.OK(t, err)

	return known
}

// next returns the message that is dispatched next. Unlike a handler it leaves the answer to the test.
func (p *process) next(t testing.TB) *message.Message {
	t.Helper()

	msg := nextOf(t, p.messages)

	p.mu.Lock()
	defer p.mu.Unlock()

	p.inHand = append(p.inHand, msg)

	return msg
}

// receive stores an event, and returns the message that is dispatched next.
func (p *process) receive(t testing.TB, id string) *message.Message {
	t.Helper()
	p.store(t, id)

	return p.next(t)
}

// requireEnd fails unless the channel is closed without a further message.
func requireEnd(t testing.TB, messages <-chan *message.Message) {
	t.Helper()

	if msg := require.Await(t, "the end of the messages", messages); msg != nil {
		t.Errorf("got message %q", msg.UUID)
	}
}

func nextOf(t testing.TB, messages <-chan *message.Message) *message.Message {
	t.Helper()

	msg := require.Await(t, "a message to be dispatched", messages)
	if msg == nil {
		t.Fatal("the subscription has ended")
	}

	return msg
}

// requireDispatched takes and acks messages one by one and fails unless they are these, in this order.
func (p *process) requireDispatched(t testing.TB, ids ...string) {
	t.Helper()

	for _, id := range ids {
		msg := p.next(t)
		require.Equal(t, "message dispatched", msg.UUID, id)
		msg.Ack()
	}
}

// another opens the same database as another process does.
func another(t testing.TB, db *testdb.DB) *testdb.DB {
	t.Helper()

	other := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
	other.SetTiming(t, func(d *timing.Durations) { *d = timing.For(db.DB) })

	return other
}

// write writes the effect of a message in InTx, and then returns an error or nil.
func write(db *testdb.DB, msg *message.Message, then error) error {
	return inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
		if err := insertEffect(db, tx, msg.UUID); err != nil {
			return err
		}

		return then
	})
}

// writeAndAck does what a handler does that succeeds.
func writeAndAck(t testing.TB, db *testdb.DB, msg *message.Message) {
	t.Helper()
	require.OK(t, write(db, msg, nil))
	msg.Ack()
}

// writeInMiddleware delivers a message to a handler that writes its effect behind the inbox's middleware.
func writeInMiddleware(ib *inbox.Inbox, db *testdb.DB, msg *message.Message) error {
	_, err := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, write(db, msg, nil) })(msg)

	return err
}

// returnInMiddleware delivers a message to a handler that only returns result behind the inbox's middleware.
func returnInMiddleware(ib *inbox.Inbox, msg *message.Message, result error) error {
	return fixture.Handle(ib, msg, func(context.Context) error { return result })
}

func insertEffect(db *testdb.DB, tx *sql.Tx, name string) error {
	return db.WriteEffect(context.Background(), tx, name)
}

func eventOf(id string) inbox.Event { return inbox.Event{Consumer: billing, Source: orders, ID: id} }

func eventKey(id string) inbox.Key { return inbox.KeyOf(eventOf(id)) }

// numbered returns prefix1, prefix2 and so on.
func numbered(prefix string, n int) []string {
	ids := make([]string, n)
	for i := range ids {
		ids[i] = fmt.Sprintf("%s%d", prefix, i+1)
	}

	return ids
}
