//go:build incidents

package incidents_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// day is one service with its operator's tools. Its schema also names its queues and its job in Prometheus.
type day struct {
	t       *testing.T
	db      *testdb.DB
	wire    *wire.Wire // to the broker
	spec    spec
	console http.Handler
	monitor monitor
	pause   func() // runs between two observations

	tolerance string // of inbox status
}

func newDay(t *testing.T, m monitor) *day {
	t.Helper()

	db := testdb.Open(t, testdb.PQ)
	db.Exec(t, "CREATE TABLE "+db.Table("invoices")+" (id text)")

	broker := must(url.Parse(servers.Addr(t, "rabbitmq")))
	w := must(wire.New(broker.Host))
	broker.Host = w.Addr()

	t.Cleanup(func() { _ = w.Close() })

	return &day{
		t: t, db: db, wire: w, monitor: m, console: must(console.New(db.New(t))),
		spec:      spec{DSN: db.DSN, Schema: db.Schema, Broker: broker.String(), Retries: 2},
		tolerance: "1m",
		pause:     func() { time.Sleep(3 * time.Second) },
	}
}

// start returns when Prometheus has scraped the new process.
func (d *day) start(handlers ...string) *process.Process {
	d.spec.Handlers = handlers
	p := process.Start(d.t, serviceVariable, d.spec)
	addr := require.Await(d.t, "the address of the metrics", p.Lines)
	remove := d.monitor.scrape(d.t, d.db.Schema, addr)

	go func() {
		<-p.Lines // closed when the process ends; another process may get its port
		remove()
	}()

	d.await(`inbox_consumer_state{instance=%q, consumer=%q}`, addr, handlers[0])

	return p
}

// store starts billing in a mode that stores events. inbox status lets them wait for as long as the other tools do.
func (d *day) store(m mode) {
	d.spec.Mode = m
	d.tolerance = "10m"
	d.start("billing")
}

// work starts billing, and lets it handle an event.
func (d *day) work() *process.Process {
	p, before := d.start("billing"), d.db.Count(d.t, "invoices")
	d.publish(ordinary)
	require.Eventually(d.t, "an invoice", func() bool { return d.db.Count(d.t, "invoices") > before })

	return p
}

// succeedInReplica gives the replica its own queue, since the broker would otherwise choose the process.
func (d *day) succeedInReplica() {
	d.spec.Queue = "replica"
	d.work()
	d.spec.Queue = ""
}

func (d *day) cancelStored() {
	for e, err := range d.db.New(d.t).Entries(d.t.Context(), inbox.Filter{State: inbox.StateUnprocessed}) {
		require.OK(d.t, err)
		require.Eventually(d.t, "inbox cancel succeeds between two attempts", func() bool {
			_, code := d.command("cancel", e.Key.String(), "--yes")

			return code == 0
		})
	}
}

func (d *day) publish(payloads ...string) {
	publisher := must(amqp.NewPublisher(queues(d.spec.Broker), watermill.NopLogger{}))

	for _, payload := range payloads {
		msg := message.NewMessage(watermill.NewUUID(), []byte(payload))
		require.OK(d.t, publisher.Publish(d.db.Schema+d.spec.Queue+"billing", msg))
	}

	require.OK(d.t, publisher.Close())
}

func (d *day) await(format string, args ...any) {
	require.Eventually(d.t, format, func() bool {
		time.Sleep(250 * time.Millisecond)

		return d.monitor.query(d.t, format, args...) != ""
	})
}

func (d *day) command(args ...string) (stdout []byte, code int) {
	var out, errs bytes.Buffer

	getenv := func(name string) string { return map[string]string{"INBOX_DSN": d.db.DSN}[name] }
	if code = cli.Run(d.t.Context(), append(args, "--table", d.db.Inbox()), getenv, strings.NewReader(""), &out, &errs); code > 1 {
		d.t.Fatalf("inbox %s: exit code %d: %s", args, code, &errs)
	}

	return out.Bytes(), code
}

func (d *day) mark(mark string) {
	_, code := d.command("mark", "billing", mark)
	require.Equal(d.t, "the exit code of inbox mark", code, 0)
}

// view is what the tools report: billing's state, and the alarms of all consumers.
type view struct {
	status, console           string
	statusAlarm, consoleAlarm bool
	alerts                    string
}

func agreed(state, alerts string) view {
	isAlarm := alerts != "" && state != "healthy"

	return view{state, state, isAlarm, isAlarm, alerts}
}

var billingRow = regexp.MustCompile(`(?s)<tbody.*?>billing</a>.*?<span class="state [^"]*">(\w+)`)

func (d *day) observe() view {
	var status struct {
		Health []struct{ Consumer, State string }
	}

	out, code := d.command("status", "--json", "--fail-if-stale", d.tolerance)
	require.OK(d.t, json.Unmarshal(out, &status))

	page := httptest.NewRecorder()
	d.console.ServeHTTP(page, httptest.NewRequestWithContext(d.t.Context(), http.MethodGet, "http://localhost/", nil))

	v := view{
		statusAlarm: code == 1, consoleAlarm: strings.Contains(page.Body.String(), `<li class="alarm"`),
		alerts: d.monitor.query(d.t, `ALERTS{job=%q, alertstate="firing"}`, d.db.Schema),
	}

	for _, c := range status.Health {
		if c.Consumer == "billing" {
			v.status = c.State
		}
	}

	if row := billingRow.FindStringSubmatch(page.Body.String()); row != nil {
		v.console = row[1]
	}

	return v
}

// expect waits until all tools agree, and checks that they do not flap.
func (d *day) expect(state, alerts string) {
	for end := time.Now().Add(150 * time.Second); d.observe() != agreed(state, alerts) && time.Now().Before(end); {
		d.pause()
	}

	d.hold(10*time.Second, state, alerts)
}

func (d *day) hold(period time.Duration, state, alerts string) {
	for end := time.Now().Add(period); time.Now().Before(end); d.pause() {
		if got, want := d.observe(), agreed(state, alerts); got != want {
			out, _ := d.command("status")
			d.t.Fatalf("got %+v, want %+v\n%s", got, want, out)
		}
	}
}

// expectOrdinary outlasts the inbox's tolerance and the rules' wait, and checks that no alert has ever fired.
func (d *day) expectOrdinary(state string) {
	d.hold(longPause+5*time.Minute/speedup, state, "")
	require.Equal(d.t, "past alerts", d.monitor.query(d.t, `last_over_time(ALERTS{job=%q, alertstate="firing"}[1h])`, d.db.Schema), "")
}
