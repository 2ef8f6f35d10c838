package readme

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// patience covers the timeouts after which brokers redeliver the messages of a killed instance.
const patience = 3 * time.Minute

// fleet is the instances of one service, with their own topics and schema. It belongs to its test's goroutine.
type fleet struct {
	process.Fleet

	t    *testing.T
	db   *testdb.DB
	spec instanceSpec

	toDatabase, toBroker *wire.Wire // only the instances use them

	producer                     message.Publisher
	receipts, reported, poisoned func() []*message.Message
	booked, balances             func() []*message.Message // the ledger's outputs
}

var hostAndPort = regexp.MustCompile(`[\w.-]+:\d+`)

func newFleet(t *testing.T, broker string, isPreset bool) *fleet {
	t.Helper()

	f := &fleet{t: t, db: testdb.OpenWithEffects(t, testdb.PQ)}
	f.db.New(t) // migrates, so that an instance can start during an outage
	f.Variable = instanceVariable

	if broker == "rabbitmq" && !isPreset { // Watermill's client has data races when it reconnects
		f.KnownRace = "watermill-amqp"
	}

	wired, toDatabase := f.db.ThroughWire(t)
	f.toDatabase = toDatabase

	direct := client{Broker: broker, URL: servers.Addr(t, broker), IsPreset: true}
	server := hostAndPort.FindString(direct.URL[strings.Index(direct.URL, "@")+1:])

	var err error

	f.toBroker, err = wire.New(server)
	running.CloseLater(t, f.toBroker, err)

	f.spec = instanceSpec{
		Client:       client{Broker: broker, URL: strings.Replace(direct.URL, server, f.toBroker.Addr(), 1), IsPreset: isPreset},
		DSN:          wired.DSN,
		Table:        f.db.Inbox(),
		Prefix:       "readme-" + watermill.NewShortUUID() + "-",
		InsertEffect: f.db.InsertEffect(),
		Refusal:      filepath.Join(t.TempDir(), "refusal"),
		Hang:         filepath.Join(t.TempDir(), "hang"),
	}
	f.spec.Client.provision(t, f.spec.Prefix+"orders")
	f.spec.Client.provision(t, f.spec.Prefix+"reports")
	f.spec.Client.provision(t, f.spec.Prefix+"entries")

	f.producer, err = direct.newPublisher()
	running.CloseLater(t, f.producer, err)

	f.receipts = collect(t, direct, f.spec.Prefix+"receipts")
	f.reported = collect(t, direct, f.spec.Prefix+"reported")
	f.poisoned = collect(t, direct, f.spec.Prefix+"poison")
	f.booked = collect(t, direct.keyed(), f.spec.Prefix+"booked")
	f.balances = collect(t, direct.keyed(), f.spec.Prefix+"balances")

	return f
}

// inTurn makes every second fleet the ordinary service. The next seed swaps the wirings.
func (f *fleet) inTurn(turn int) *fleet {
	f.spec.IsOrdinary = (uint64(turn)+*seed)%2 == 1
	f.t.Logf("the ordinary service: %t", f.spec.IsOrdinary)

	return f
}

// creatingQueues makes the fleets take turns. RabbitMQ starts one quorum queue at a time, and fails a declaration that has
// waited for 5 s with "cluster_not_formed".
var creatingQueues sync.Mutex

func (c client) awaitTurnToCreateQueues() (endTurn func()) {
	if c.Broker != "rabbitmq" {
		return func() {}
	}

	creatingQueues.Lock()

	return creatingQueues.Unlock
}

func collect(t *testing.T, c client, topic string) (arrived func() []*message.Message) {
	t.Helper()

	defer c.awaitTurnToCreateQueues()()

	subscriber, err := c.newSubscriber(topic)
	running.CloseLater(t, subscriber, err)

	return running.Collect(t, subscriber, topic)
}

// start adds an instance, and waits until it has subscribed. Instances alternate between the two ways to shut down.
func (f *fleet) start() {
	f.t.Helper()

	if len(f.All) == 0 {
		defer f.spec.Client.awaitTurnToCreateQueues()()
	}

	// Router.Close makes watermill-amqp nack the message in flight, which would be a dead letter without the inbox too.
	f.spec.ClosesRouter = !f.spec.ClosesRouter && f.spec.Client.RabbitMQ.DeadLetters == ""
	f.Start(f.t, f.spec)
}

// stop shuts the oldest instance down.
func (f *fleet) stop() {
	f.t.Helper()
	f.Oldest().Stop(f.t)
}

// awaitLines waits until the oldest instance has printed a line n times.
func (f *fleet) awaitLines(line string, n int) {
	f.t.Helper()
	f.Await(f.t, "an instance is "+line, func() bool { return f.Oldest().Told.Count(line) >= n })
}

// publish returns when the broker has confirmed an event. It is safe for concurrent use.
func (f *fleet) publish(topic, id string) (err error) {
	for began := time.Now(); time.Since(began) < patience; <-time.After(time.Second) { // a busy broker may time out
		if err = f.producer.Publish(f.spec.Prefix+topic, message.NewMessage(id, []byte(id))); err == nil {
			break
		}
	}

	return err
}

// mustPublish is publish for the test's goroutine.
func (f *fleet) mustPublish(topic string, ids ...string) {
	f.t.Helper()

	for _, id := range ids {
		require.OK(f.t, f.publish(topic, id))
	}
}

// byEvent returns a message for each payload, which is an event's id.
func byEvent(messages []*message.Message) map[string]*message.Message {
	events := make(map[string]*message.Message)
	for _, msg := range messages {
		events[string(msg.Payload)] = msg
	}

	return events
}

// eventsOf returns the event of each message. It ignores a copy with the same UUID, as a receiver's inbox does.
func eventsOf(messages []*message.Message) (ids []string) {
	seen := make(map[[2]string]bool)

	for _, msg := range messages {
		id := string(msg.Payload)
		if key := [2]string{id, msg.UUID}; !seen[key] {
			seen[key] = true
			ids = append(ids, id)
		}
	}

	return ids
}

// awaitOutcomes waits until each event has a receipt or is poisoned.
func (f *fleet) awaitOutcomes(ids []string) {
	f.t.Helper()

	for began := time.Now(); len(ids) > 0; <-time.After(200 * time.Millisecond) {
		done := byEvent(slices.Concat(f.receipts(), f.reported(), f.poisoned()))
		for len(ids) > 0 && done[ids[0]] != nil {
			ids = ids[1:]
			began = time.Now()
		}

		if time.Since(began) > patience {
			f.t.Fatalf("event %s has no receipt and is not poisoned; it has %d effects", ids[0], f.db.Effects(f.t)[ids[0]])
		}
	}
}

// account waits for the events, stops the fleet, and checks each event's outcome.
func (f *fleet) account(ids []string) {
	f.t.Helper()
	f.awaitOutcomes(ids)
	f.Finish(f.t, f.db)

	var succeeding []string

	poisoned := byEvent(f.poisoned())

	for _, id := range ids {
		if !alwaysFails(id) || f.spec.IsOrdinary {
			succeeding = append(succeeding, id)
		} else if poisoned[id] == nil {
			f.t.Errorf("event %s always fails, and is not poisoned", id)
		}
	}

	f.requireUnpoisoned(succeeding)
	process.RequireOnce(f.t, "effects", succeeding, f.effects("NOT LIKE 'entry-%'"))
	process.RequireOnce(f.t, "receipts", succeeding, eventsOf(append(f.receipts(), f.reported()...)))
	f.t.Logf("%d events, %d poisoned", len(ids), len(poisoned))
}

// effects returns the event of each effect, if the event's id meets a condition.
func (f *fleet) effects(condition string) []string {
	f.t.Helper()

	return f.db.Lines(f.t, "SELECT event FROM "+f.db.Table("effects")+" WHERE event "+condition)
}

func (f *fleet) requireUnpoisoned(ids []string) {
	f.t.Helper()

	poisoned := byEvent(f.poisoned())

	for _, id := range ids {
		if msg := poisoned[id]; msg != nil {
			f.t.Fatalf("event %s is poisoned: %s", id, msg.Metadata.Get(middleware.ReasonForPoisonedKey))
		}
	}
}
