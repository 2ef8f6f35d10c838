package deployment

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/released"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

const (
	// stall separates a takeover, which waits for timeouts of the broker and the database, from waiting for the failed instance.
	stall    = 80 * time.Second
	patience = 2 * time.Minute
	// fewLines is how much an instance may log about one fault.
	fewLines = 10
	// fewDeliveries is how often an event may be delivered in a clean deployment, where each handover can repeat it.
	fewDeliveries = 4
	// outage is long enough for each client to try many times.
	outage = 10 * time.Second
)

// scenario is a sequence of steps that ends with as many instances as it begins with.
type scenario struct {
	name      string
	instances int
	binary    string // of the first instances; "" is the current code
	isFault   bool   // otherwise it is a clean deployment
	run       func(tr *trial)
}

// scenarios has the slowest first.
var scenarios = []scenario{
	{name: "frozen instance", instances: 2, isFault: true, run: func(tr *trial) {
		frozen := tr.active()
		frozen.Freeze(tr.t)
		tr.awaitProgress()
		frozen.Thaw(tr.t)
		tr.awaitProgress()
	}},
	{name: "broker outage", instances: 2, isFault: true, run: func(tr *trial) {
		time.AfterFunc(outage, tr.wire.Unplug())
		tr.awaitProgress()
	}},
	{name: "SIGKILL", instances: 2, isFault: true, run: func(tr *trial) {
		tr.kill(tr.active())
		tr.start()
	}},
	{name: "rolling deployment", instances: 2, run: (*trial).roll},
	{name: "scaling", instances: 1, run: func(tr *trial) {
		tr.start()
		tr.start()
		tr.stop(tr.instances.Live()[2]) // the newest
		tr.stop(tr.instances.Oldest())
	}},
	{name: "replacement with overlap", instances: 1, run: (*trial).roll},
}

func TestDeployment(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	wirings := []wiring{withMiddleware, withAddHandler}

	for i, s := range scenarios {
		for j, broker := range brokers {
			selected := running.Some(wirings[(i+j)%2], wirings[(i+j+1)%2])
			if running.All() || (broker == "nats" && !s.isFault) {
				selected = append(selected, withoutKey)
			}

			for _, w := range selected {
				t.Run(s.name+"/"+broker+"/"+string(w), func(t *testing.T) {
					t.Parallel()
					s.try(t, broker, w)
				})
			}
		}
	}
}

func TestUpgradeAndRollback(t *testing.T) {
	t.Parallel()

	if !running.All() { // it compiles the whole library again
		return
	}

	release := filepath.Join(t.TempDir(), released.Latest)
	require.OK(t, released.BuildSuite(t.Context(), "tests/brokers/deployment", release))

	s := scenario{name: "upgrade and rollback", instances: 2, binary: release, run: func(tr *trial) {
		for _, binary := range []string{"", release} {
			tr.instances.Program = binary
			tr.roll()
		}
	}}

	for _, broker := range brokers {
		for _, w := range []wiring{withMiddleware, withAddHandler, withoutKey} {
			t.Run(broker+"/"+string(w), func(t *testing.T) {
				t.Parallel()
				s.try(t, broker, w)
			})
		}
	}
}

// rounds returns how often a trial repeats the scenario.
func (s scenario) rounds() int {
	if running.All() && !s.isFault && s.binary == "" {
		return 3
	}

	return 1
}

func (s scenario) try(t *testing.T, broker string, w wiring) {
	t.Helper()

	tr := startTrial(t, broker, w, s.binary)
	for range s.instances - 1 {
		tr.start()
	}

	for range s.rounds() {
		s.run(tr)
	}

	r := tr.finish()
	t.Logf("%-24s %-8s %s: %4d events, %4d deliveries (at most %d each), %d out of order, "+
		"longest pause %4.1f s, %d errors, longest log %d lines",
		s.name, broker, w, r.events, r.deliveries, r.mostDeliveries, r.outOfOrder, r.longestPause.Seconds(), r.errors, r.longestLog)

	process.RequireOnce(t, "effects", running.Numbered("%d", r.events), r.effects)

	if r.delivered != r.events {
		t.Errorf("the tap has seen %d of %d events", r.delivered, r.events)
	}

	if !s.isFault && r.mostDeliveries > fewDeliveries {
		t.Errorf("a clean deployment has delivered an event %d times, want at most %d", r.mostDeliveries, fewDeliveries)
	}

	if r.outOfOrder > 0 && w != withoutKey {
		t.Errorf("%d of %d events are out of order", r.outOfOrder, r.events)
	}

	if r.longestPause > stall {
		t.Errorf("an account has stalled for %s", r.longestPause)
	}

	if !s.isFault && r.errors > 0 {
		t.Errorf("a clean deployment has logged %d errors", r.errors)
	}

	if r.longestLog > fewLines {
		t.Errorf("an instance has logged %d lines, want at most %d", r.longestLog, fewLines)
	}
}
