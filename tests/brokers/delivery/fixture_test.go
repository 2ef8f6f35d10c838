package delivery

import (
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// fixture is what each scenario starts with: a database with an inbox, and a route.
type fixture struct {
	route

	db        *testdb.DB
	inbox     *inbox.Inbox
	processes process.Fleet
	told      *process.Tally // by the inbox's hooks, by the processes, and by the reader of output
	log       watermill.LoggerAdapter
	events    []string // published so far
	output    route    // for the handler's messages; without a topic, it returns none
}

func newFixture(t *testing.T, b *broker) *fixture {
	t.Helper()

	db := testdb.Open(t, testdb.Default())

	return newFixtureOn(t, newRoute(t, b, db), db)
}

func newFixtureOn(t *testing.T, r route, db *testdb.DB) *fixture {
	t.Helper()

	f := &fixture{route: r, db: db, log: running.Log(t)}
	f.processes = process.Fleet{Variable: childVariable, KnownRace: process.ReconnectRace}
	f.told = &f.processes.Told

	db.SetMaxOpenConns(poolSize)
	db.EffectsTable(t)
	f.inbox = db.New(t, inbox.WithHooks(hooks(f.told.Add)), inbox.WithLogger(f.log))

	return f
}

// poolSize limits connections, because many tests share the server. It is lower than the number of messages that
// gochannel delivers at once.
const poolSize = 6

// consumer returns a service that handles events with record. Tests may change that.
func (f *fixture) consumer() *consumer {
	return &consumer{
		route:  f.route,
		inbox:  f.inbox,
		handle: func(msg *message.Message) ([]*message.Message, error) { return nil, record(f.db, msg) },
		log:    f.log,
	}
}

// record is a handler's business logic: it writes a row for the event.
func record(db *testdb.DB, msg *message.Message) error {
	return db.WriteEffectInTx(msg.Context(), string(msg.Payload))
}

// newMessage returns a message as producers publish it: with a new UUID each time, and always the same event id. It
// sets the source, because topics have different names on different brokers.
func newMessage(event string) *message.Message {
	msg := message.NewMessage(watermill.NewUUID(), message.Payload(event))
	msg.Metadata.Set("event_id", event)
	msg.Metadata.Set("event_source", "shop")

	return msg
}

// newEvents returns n event ids that were not published before.
func (f *fixture) newEvents(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("order-%03d", len(f.events)+i+1)
	}

	f.events = append(f.events, names...)

	return names
}

// publish publishes n new events.
func (f *fixture) publish(t *testing.T, n int) {
	t.Helper()
	f.send(t, f.newEvents(n)...)
}

// send publishes events, which may have been published before.
func (f *fixture) send(t *testing.T, events ...string) {
	t.Helper()

	pub, err := f.publisher(f.log)
	require.OK(t, err)

	defer mustClose(t, pub)

	for _, event := range events {
		require.OK(t, pub.Publish(f.Topic, newMessage(event)))
	}
}

func (f *fixture) awaitEffects(t *testing.T, n int) {
	t.Helper()
	await(t, fmt.Sprintf("%d effects", n), func() bool { return len(f.db.Effects(t)) >= n })
}

// patience is long because brokers may take a while to rebalance or to reconnect, above all on a busy machine.
const patience = 2 * time.Minute

func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	require.EventuallyWithin(t, patience, what, condition)
}

func receive[T any](t *testing.T, what string, from <-chan T) T {
	t.Helper()

	return require.AwaitWithin(t, patience, what, from)
}
