package deployment

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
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

	producer, instances process.Fleet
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
	running.CloseLater(t, line, err)

	wired := direct
	wired.URL = strings.Replace(direct.URL, server, line.Addr(), 1)

	tr := &trial{
		t: t, db: db, wire: line, tap: tp,
		spec:      consumerSpec{Route: wired, Wiring: w, DSN: db.DSN, Inbox: db.Inbox(), Effects: db.Table("effects")},
		producer:  process.Fleet{Variable: producerVariable},
		instances: process.Fleet{Variable: consumerVariable, Program: binary},
	}

	tr.instances.Start(t, tr.spec) // first, because RabbitMQ needs the queue
	tr.producer.Start(t, producerSpec{Route: direct, DSN: db.DSN, Effects: tr.spec.Effects})
	tr.awaitProgress()

	return tr
}

// start adds an instance. Like the other steps of a scenario, it returns when the service has handled further events.
func (tr *trial) start() {
	tr.t.Helper()

	tr.spec.Instance = len(tr.instances.All)
	tr.instances.Start(tr.t, tr.spec)
	tr.awaitProgress()
}

// stop shuts an instance down.
func (tr *trial) stop(in *process.Instance) {
	tr.t.Helper()
	in.Stop(tr.t)
	tr.awaitProgress()
}

// kill ends an instance with SIGKILL.
func (tr *trial) kill(in *process.Instance) {
	tr.t.Helper()
	in.Kill(tr.t)
	tr.awaitProgress()
}

// roll replaces each instance, and starts its successor first.
func (tr *trial) roll() {
	tr.t.Helper()

	for range len(tr.instances.Live()) {
		tr.start()
		tr.stop(tr.instances.Oldest())
	}
}

// active returns the instance that has handled the latest event.
func (tr *trial) active() *process.Instance {
	tr.t.Helper()

	return tr.instances.All[tr.db.Int(tr.t, "SELECT instance FROM "+tr.spec.Effects+" ORDER BY position DESC LIMIT 1")]
}

// published returns the number of events that the broker has confirmed.
func (tr *trial) published() int { return tr.producer.Told.Count("published") }

// awaitProgress waits until further events are published, and all events up to them have taken effect.
func (tr *trial) awaitProgress() {
	tr.t.Helper()
	tr.awaitEffects(tr.published() + stepEvents)
}

func (tr *trial) awaitEffects(events int) {
	tr.t.Helper()

	require.EventuallyWithin(tr.t, patience, fmt.Sprintf("the first %d events take effect", events), func() bool {
		return tr.published() >= events &&
			tr.db.Int(tr.t, "SELECT count(DISTINCT number) FROM "+tr.spec.Effects+" WHERE number < $1", events) == events
	})
}

// result has the measurements of a trial.
type result struct {
	events         int
	effects        []string      // the number of each effect's event
	delivered      int           // events that the tap has seen
	deliveries     int           // of all events
	mostDeliveries int           // of one event
	outOfOrder     int           // effects that follow the effect of a later event of their account
	longestPause   time.Duration // for which an event waited after its publication and its predecessor's effect
	errors         int           // log lines of all instances at the levels warning and error
	longestLog     int           // lines of one instance, at any level
}

// finish stops the producer and, when no event is missing, the instances.
func (tr *trial) finish() result {
	tr.t.Helper()

	tr.producer.Oldest().Stop(tr.t)

	r := result{events: tr.published()}
	tr.awaitEffects(r.events)
	tr.instances.Finish(tr.t, tr.db)

	r.delivered, r.deliveries, r.mostDeliveries = tr.tap.count()
	r.effects = tr.db.Lines(tr.t, "SELECT number FROM "+tr.spec.Effects)
	r.outOfOrder = tr.db.Int(tr.t, `SELECT count(*) FROM (
		SELECT number < max(number) OVER (PARTITION BY account ORDER BY position) AS late
		FROM `+tr.spec.Effects+`) effects WHERE late`)
	r.longestPause = time.Millisecond * time.Duration(tr.db.Int(tr.t, `SELECT (1000 * extract(epoch FROM max(pause)))::int FROM (
		SELECT handled - greatest(published, lag(handled) OVER (PARTITION BY account ORDER BY number)) AS pause
		FROM `+tr.spec.Effects+`) effects`))

	for _, in := range tr.instances.All {
		log := slices.Collect(strings.Lines(in.Log(tr.t)))
		r.longestLog = max(r.longestLog, len(log))

		for _, line := range log {
			if !strings.Contains(line, " level=INFO ") {
				r.errors++
			}
		}
	}

	return r
}
