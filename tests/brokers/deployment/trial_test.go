package deployment

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// stepEvents is how many events are published between two steps of a scenario, at least. Each account gets a burst.
const stepEvents = accounts * burst

// trial is a producer and the instances of a consumer, with their own topic and schema. It belongs to its test's goroutine.
type trial struct {
	t    *testing.T
	db   *testdb.DB
	spec consumerSpec
	wire *wire.Wire // between the instances and the tap
	tap  *tap       // in front of the broker

	producer  *process.Process
	published atomic.Int64
	counted   chan struct{} // closed when published is final

	instances []*instance // including the instances that have ended
	live      []*instance // the oldest first
}

// instance is a process of the consumer.
type instance struct {
	*process.Process
	log []string
}

var hostAndPort = regexp.MustCompile(`[\w.-]+:\d+`)

// startTrial returns when one instance of the binary is handling the producer's events.
func startTrial(t *testing.T, broker string, w wiring, binary string) *trial {
	t.Helper()

	db := testdb.Open(t, testdb.PQ)
	db.New(t)
	db.Exec(t, "CREATE TABLE "+db.Table("effects")+` (position bigserial, handled timestamptz DEFAULT clock_timestamp(),
		account text, number int, published timestamptz, instance int)`)

	direct := route{Broker: broker, URL: servers.Addr(t, broker), Topic: "deployment-" + watermill.NewShortUUID()}
	direct.Unkeyed = w == withoutKey
	server := hostAndPort.FindString(direct.URL[strings.Index(direct.URL, "@")+1:])

	tp := startTap(t, server)
	line, err := wire.New(tp.Addr().String())
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, line.Close()) })

	wired := direct
	wired.URL = strings.Replace(direct.URL, server, line.Addr(), 1)

	tr := &trial{
		t: t, db: db, wire: line, tap: tp, counted: make(chan struct{}),
		spec: consumerSpec{Binary: binary, Route: wired, Wiring: w, DSN: db.DSN, Inbox: db.Inbox(), Effects: db.Table("effects")},
	}
	t.Cleanup(tr.showLogsOfFailure) // after the processes have ended

	tr.launch() // first, because RabbitMQ needs the queue
	tr.producer = process.Start(t, producerVariable, producerSpec{Route: direct, DSN: db.DSN, Effects: tr.spec.Effects})

	go func() {
		defer close(tr.counted)

		for range tr.producer.Lines {
			tr.published.Add(1)
		}
	}()

	tr.awaitProgress()

	return tr
}

// launch starts an instance, and waits until it has subscribed.
func (tr *trial) launch() {
	tr.t.Helper()

	tr.spec.Instance = len(tr.instances)
	in := &instance{Process: process.Start(tr.t, consumerVariable, tr.spec)}
	tr.instances, tr.live = append(tr.instances, in), append(tr.live, in)

	for {
		switch line := require.Await(tr.t, "the start of an instance", in.Lines); line {
		case started:
			return
		case "":
			tr.t.Fatalf("an instance did not start: %s", in.AwaitEnd(tr.t))
		default:
			in.log = append(in.log, line)
		}
	}
}

// start adds an instance. Like the other steps of a scenario, it returns when the service has handled further events.
func (tr *trial) start() {
	tr.t.Helper()
	tr.launch()
	tr.awaitProgress()
}

// stop shuts an instance down.
func (tr *trial) stop(in *instance) {
	tr.t.Helper()
	in.Stop(tr.t)
	tr.remove(in)
	tr.awaitProgress()
}

// kill ends an instance with SIGKILL.
func (tr *trial) kill(in *instance) {
	tr.t.Helper()
	in.Kill(tr.t)
	tr.remove(in)
	tr.awaitProgress()
}

// roll replaces each instance, and starts its successor first.
func (tr *trial) roll() {
	tr.t.Helper()

	for range len(tr.live) {
		tr.start()
		tr.stop(tr.oldest())
	}
}

func (tr *trial) remove(in *instance) {
	tr.live = slices.DeleteFunc(tr.live, func(other *instance) bool { return other == in })
}

func (tr *trial) oldest() *instance { return tr.live[0] }

func (tr *trial) newest() *instance { return tr.live[len(tr.live)-1] }

// active returns the instance that has handled the latest event.
func (tr *trial) active() *instance {
	tr.t.Helper()

	return tr.instances[tr.db.Int(tr.t, "SELECT instance FROM "+tr.spec.Effects+" ORDER BY position DESC LIMIT 1")]
}

// awaitProgress waits until further events are published, and all events up to them have taken effect.
func (tr *trial) awaitProgress() {
	tr.t.Helper()
	tr.awaitEffects(int(tr.published.Load()) + stepEvents)
}

func (tr *trial) awaitEffects(events int) {
	tr.t.Helper()

	require.EventuallyWithin(tr.t, patience, fmt.Sprintf("the first %d events take effect", events), func() bool {
		return int(tr.published.Load()) >= events &&
			tr.db.Int(tr.t, "SELECT count(DISTINCT number) FROM "+tr.spec.Effects+" WHERE number < $1", events) == events
	})
}

// result has the measurements of a trial.
type result struct {
	events, effects int
	delivered       int           // events that the tap has seen
	deliveries      int           // of all events
	mostDeliveries  int           // of one event
	outOfOrder      int           // effects that follow the effect of a later event of their account
	longestPause    time.Duration // for which an event waited after its publication and its predecessor's effect
	errors          int           // log lines of all instances at the levels warning and error
	longestLog      int           // lines of one instance, at any level
}

// finish stops the producer and, when no event is missing, the instances.
func (tr *trial) finish() result {
	tr.t.Helper()

	tr.producer.Stop(tr.t)
	<-tr.counted

	r := result{events: int(tr.published.Load())}
	tr.awaitEffects(r.events)

	for _, in := range slices.Backward(tr.live) {
		in.Stop(tr.t)
	}

	r.delivered, r.deliveries, r.mostDeliveries = tr.tap.count()
	r.effects = tr.db.Int(tr.t, "SELECT count(*) FROM "+tr.spec.Effects)
	r.outOfOrder = tr.db.Int(tr.t, `SELECT count(*) FROM (
		SELECT number < max(number) OVER (PARTITION BY account ORDER BY position) AS late
		FROM `+tr.spec.Effects+`) effects WHERE late`)
	r.longestPause = time.Millisecond * time.Duration(tr.db.Int(tr.t, `SELECT (1000 * extract(epoch FROM max(pause)))::int FROM (
		SELECT handled - greatest(published, lag(handled) OVER (PARTITION BY account ORDER BY number)) AS pause
		FROM `+tr.spec.Effects+`) effects`))

	for _, in := range tr.instances {
		log := in.wholeLog()
		r.longestLog = max(r.longestLog, len(log))

		for _, line := range log {
			if !strings.Contains(line, " level=INFO ") {
				r.errors++
			}
		}
	}

	return r
}

// wholeLog waits for the end of the instance.
func (in *instance) wholeLog() []string {
	for line := range in.Lines {
		in.log = append(in.log, line)
	}

	return in.log
}

func (tr *trial) showLogsOfFailure() {
	const most = 30 // lines of an instance

	if !tr.t.Failed() {
		return
	}

	for i, in := range tr.instances {
		log := in.wholeLog()
		tr.t.Logf("instance %d logged %d lines:\n%s", i, len(log), strings.Join(log[:min(len(log), most)], "\n"))
	}
}
