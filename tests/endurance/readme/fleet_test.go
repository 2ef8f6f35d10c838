package readme

import (
	"os"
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
	t    *testing.T
	db   *testdb.DB
	spec instanceSpec
	live []*process.Process // the oldest first

	hasQueues bool // an instance has subscribed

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

	wired, toDatabase := f.db.ThroughWire(t)
	f.toDatabase = toDatabase

	direct := client{Broker: broker, URL: servers.Addr(t, broker), IsPreset: true}
	server := hostAndPort.FindString(direct.URL[strings.Index(direct.URL, "@")+1:])

	var err error

	f.toBroker, err = wire.New(server)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, f.toBroker.Close()) })

	f.spec = instanceSpec{
		Client:       client{Broker: broker, URL: strings.Replace(direct.URL, server, f.toBroker.Addr(), 1), IsPreset: isPreset},
		DSN:          wired.DSN,
		Table:        f.db.Inbox(),
		Prefix:       "readme-" + watermill.NewShortUUID() + "-",
		InsertEffect: f.db.InsertEffect(),
		Refusal:      filepath.Join(t.TempDir(), "refusal"),
		Hang:         filepath.Join(t.TempDir(), "hang"),
		Log:          filepath.Join(t.TempDir(), "log"),
	}
	f.spec.Client.provision(t, f.spec.Prefix+"orders")
	f.spec.Client.provision(t, f.spec.Prefix+"reports")
	f.spec.Client.provision(t, f.spec.Prefix+"entries")
	t.Cleanup(f.showLogOfFailure)

	f.producer, err = direct.newPublisher()
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, f.producer.Close()) })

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
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, subscriber.Close()) })

	return running.Collect(t, subscriber, topic)
}

// start adds an instance, and waits until it has subscribed. Instances alternate between the two ways to shut down.
func (f *fleet) start() {
	f.t.Helper()

	if !f.hasQueues {
		defer f.spec.Client.awaitTurnToCreateQueues()()
	}

	// Router.Close makes watermill-amqp nack the message in flight, which would be a dead letter without the inbox too.
	f.spec.ClosesRouter = !f.spec.ClosesRouter && f.spec.Client.RabbitMQ.DeadLetters == ""
	p := process.Start(f.t, instanceVariable, f.spec)
	require.Equal(f.t, "an instance's first line", require.AwaitWithin(f.t, patience, "an instance", p.Lines), "started")

	f.live = append(f.live, p)
	f.hasQueues = true
}

// stop shuts the oldest instance down.
func (f *fleet) stop() {
	f.t.Helper()
	f.live[0].Stop(f.t)
	f.live = f.live[1:]
}

// kill ends the oldest instance with SIGKILL.
func (f *fleet) kill() {
	f.t.Helper()
	f.live[0].Kill(f.t)
	f.live = f.live[1:]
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

// byEvent groups messages by their payload, which is an event's id, and then by their UUIDs.
func byEvent(messages []*message.Message) map[string]map[string]*message.Message {
	events := make(map[string]map[string]*message.Message)

	for _, msg := range messages {
		id := string(msg.Payload)
		if events[id] == nil {
			events[id] = make(map[string]*message.Message)
		}

		events[id][msg.UUID] = msg
	}

	return events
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

// outcome is what has become of an event.
type outcome struct {
	effects, receipts int
	isPoisoned        bool
}

// account waits for the events, stops the fleet, and checks each event's outcome.
func (f *fleet) account(ids []string) {
	f.t.Helper()
	f.awaitOutcomes(ids)

	for len(f.live) > 0 {
		f.stop()
	}

	effects, receipts, poisoned := f.db.Effects(f.t), byEvent(append(f.receipts(), f.reported()...)), byEvent(f.poisoned())
	wrong := 0

	for _, id := range ids {
		want := outcome{effects: 1, receipts: 1}
		if alwaysFails(id) && !f.spec.IsOrdinary {
			want = outcome{isPoisoned: true}
		}

		got := outcome{effects: effects[id], receipts: len(receipts[id]), isPoisoned: poisoned[id] != nil}
		if got == want {
			continue
		}

		if wrong++; wrong <= 5 {
			f.t.Errorf("event %s has %+v, want %+v; %s", id, got, want, reasonOf(poisoned[id][id]))
		}
	}

	f.t.Logf("%d events, %d poisoned, %d with a wrong outcome", len(ids), len(poisoned), wrong)
}

func reasonOf(poisoned *message.Message) string {
	if poisoned == nil {
		return "not poisoned"
	}

	return poisoned.Metadata.Get(middleware.ReasonForPoisonedKey)
}

func (f *fleet) showLogOfFailure() {
	const most = 3000 // bytes

	if log, err := os.ReadFile(f.spec.Log); err == nil && f.t.Failed() {
		f.t.Logf("the end of the instances' log:\n%s", log[max(0, len(log)-most):])
	}
}
