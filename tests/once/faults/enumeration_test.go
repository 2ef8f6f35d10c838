// Package faults_test delivers events while calls of the database fail: every single call, in every way, and
// combinations of two. In all cases, the handler's effects must be committed once, and its outputs must have the UUIDs
// that were committed. Every failed delivery must return an error that Watermill's router logs.
package faults_test

import (
	"fmt"
	"hash/fnv"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	// The timer's statements would take faults that are meant for a delivery. See TestFaultsWhileOutputsAreDeleted.
	// Without that timer, a duplicate in a new process would wait out each reservation, with a number of reads that varies.
	timing.Set(nil, func(d *timing.Durations) {
		d.Forget = time.Hour
		testdb.SetByName(d, "Reservation", 0)
	})

	if running.All() { // all pairs of faults keep about 2 GB alive, so the Makefile's limit would cause constant collections
		debug.SetMemoryLimit(4 << 30)
	}

	leaks.Verify(m)
}

// scenario says how the events are delivered.
type scenario struct {
	name       string
	restart    bool // each redelivery uses a new Inbox and new connections
	unprepared bool
	outbox     bool
	warm       bool // the process has handled some events and skipped one before
	duplicate  bool // the event was handled before
	cancelled  bool // the faults match context.Canceled, although nothing has cancelled the delivery
	longLived  bool // one process handles all events
	anyEngine  bool // the engines are the same in this, so SQLite and MySQL take turns in a sample
}

// engines returns the engines for the scenario with this number. The PostgreSQL drivers take turns, because behind the fault
// driver the inbox sends the same statements to both.
func (s scenario) engines(number int) []testdb.Engine {
	if running.All() {
		return testdb.All
	}

	engines := testdb.Dialects(number)
	if s.anyEngine && running.SamplesEngines() {
		omitted := []testdb.Engine{testdb.SQLite, testdb.MySQL}[number%2]

		return slices.DeleteFunc(engines, func(e testdb.Engine) bool { return e == omitted })
	}

	return engines
}

func TestFaultsWhileAnEventIsDelivered(t *testing.T) {
	t.Parallel()

	scenarios := []scenario{
		{name: "redelivered_to_the_same_process"},
		{name: "redelivered_after_a_restart", restart: true, anyEngine: true},
		{name: "on_warm_connections", warm: true},
		{name: "without_prepared_statements", unprepared: true},
		{name: "with_an_outbox", outbox: true, anyEngine: true},
		{name: "of_a_duplicate", duplicate: true, anyEngine: true},
		{name: "of_a_duplicate_among_others", duplicate: true, warm: true},
		{name: "that_look_like_cancellations", cancelled: true, warm: true, outbox: true},
	}

	values := running.HandlerContext(t, "invoices")

	for i, s := range scenarios {
		if !s.warm && !running.Slow(t) { // each delivery connects and prepares again
			continue
		}

		for _, engine := range testdb.Sample(t, s.name, s.engines(i)...) {
			t.Run(engine.Name+"/"+s.name, func(t *testing.T) {
				t.Parallel()

				enumerate(t, newStage(t, engine, s, values))
			})
		}
	}
}

// enumerate delivers an event for each fault, and for pairs of faults. A first delivery without faults shows how many
// calls can fail; a delivery with one fault shows where a second one is possible.
func enumerate(t *testing.T, s *stage) {
	t.Helper()

	boundaries := s.run()
	places := s.connector.Passed()[:boundaries]
	begin := slices.Index(places, "begin")
	singles, pairs := 0, 0

	for i, place := range places {
		for _, kind := range kindsAt(i, place, i < begin) {
			first := faultdriver.Fault{At: i + 1, Kind: kind}
			last := s.run(first)
			singles++

			for _, second := range s.secondFaults(first, last) {
				s.run(first, second)
				pairs++
			}
		}
	}

	s.requireOnce()
	t.Logf("%d boundaries, %d single faults, %d pairs of faults", boundaries, singles, pairs)
}

// kindsAt returns how the call at a place fails: in every way. Only statements that are prepared are many, and the same happens
// whichever of them fails, so each fails in one way and its neighbours in the others. One loop prepares those of the inbox, before the
// transaction begins, of which each third fails.
func kindsAt(i int, place string, ahead bool) []faultdriver.Kind {
	kinds := faultdriver.Kinds

	switch {
	case running.All() || !strings.HasPrefix(place, "prepare "):
		return kinds
	case !ahead:
		return kinds[i%len(kinds):][:1]
	case i%3 == 0:
		return kinds[i/3%len(kinds):][:1]
	default:
		return nil
	}
}

// secondFaults returns the faults to combine with a first one, after which the delivery had a number of boundaries: one
// for each first fault on one engine, and for some on the others. The choice differs between scenarios and engines, and
// is the same in every run. A run with -short has no pairs.
func (s *stage) secondFaults(first faultdriver.Fault, boundaries int) (chosen []faultdriver.Fault) {
	if testing.Short() {
		return nil
	}

	places := s.connector.Passed()

	for at := first.At + 1; at <= boundaries; at++ {
		if repeatsPrepare(places, at) {
			continue
		}

		for _, kind := range faultdriver.Kinds {
			chosen = append(chosen, faultdriver.Fault{At: at, Kind: kind})
		}
	}

	if running.All() && !repeatsPrepare(places, first.At) || len(chosen) == 0 {
		return chosen
	}

	h := fnv.New64a()
	fmt.Fprintln(h, s.db.Engine.Name, s.name, first)

	const share = 4
	if s.db.Engine.Dialect != inbox.Postgres && h.Sum64()%share != 0 {
		return nil
	}

	return chosen[h.Sum64()/share%uint64(len(chosen)):][:1]
}

// repeatsPrepare reports whether a boundary is a later round of the loop that prepares the inbox's statements. Any failure ends
// that loop in the same way, so its first round stands for the others in pairs of faults.
func repeatsPrepare(places []string, at int) bool {
	return at > 1 && at <= len(places) && strings.HasPrefix(places[at-2], "prepare ") && strings.HasPrefix(places[at-1], "prepare ")
}
