package batch

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const (
	simulatedConnections = 16
	simulatedInFlight    = 512
)

// workload models a handler and its database.
type workload struct {
	roundTrip   time.Duration
	statements  int
	processors  int     // transactions beyond this number slow all down, and add switching costs; 0: no limit
	failureRate float64 // per call
	deadlocks   float64 // per pair of events in a batch
	convoy      bool    // batches wait for each other's locks, without errors
	hotRow      bool    // the last statement of every call locks the same row
	savepoints  int     // per call
}

// transact returns what happens to a transaction of size events while running transactions are open.
func (w workload) transact(random *rand.Rand, size, running int, repeated bool) observation {
	o := observation{size: size, finished: size, repeated: repeated}
	o.subtransactions, o.fastestCall = w.savepoints, w.roundTrip*time.Duration(w.statements)

	for o.calls < size && o.ending == committed {
		if random.Float64() < w.failureRate {
			o.ending = failed
		} else if random.Float64() < w.deadlocks*float64(o.calls) {
			o.ending, o.inHandlers = conflicted, 2*minLockTimeout
		}

		o.calls++
	}

	trip, overhead := w.roundTrip, 3
	if w.processors > 0 && running > w.processors {
		trip = trip * time.Duration(running*(30+running)) / time.Duration(30*w.processors)
	}

	perCall := trip * time.Duration(w.statements)

	if allowed := int(maxHold/perCall) + 1; 2*allowed < o.calls {
		o.ending, o.calls = oversized, allowed
	}

	if size > 1 {
		if overhead = 5; o.ending != committed {
			overhead, o.finished = 8, 0
		}

		if w.convoy {
			perCall *= time.Duration(running)
		}
	}

	o.inHandlers += perCall * time.Duration(o.calls)
	o.duration = o.inHandlers + trip*time.Duration(overhead)

	return o
}

// simulation runs a scheduler in virtual time, with a constant number of events in flight.
type simulation struct {
	scheduler *scheduler
	random    *rand.Rand
	now       time.Time
	rowFree   time.Time     // when all open transactions have released the hot row
	open      []simulatedTx // ordered by their end
	inFlight  int
	taken     int // events in open transactions
	repeats   int // events that wait to run alone
}

type simulatedTx struct {
	admission   admission
	observation observation
	end         time.Time
}

type simulationResult struct {
	rate, callsPerEvent float64
	largest             int
	longestHold         time.Duration // of a committed batch
}

func newSimulation() *simulation {
	return &simulation{scheduler: newScheduler(256), inFlight: simulatedInFlight, random: rand.New(rand.NewPCG(1, 2))}
}

func (s *simulation) fillSlots(w workload) {
	for s.taken < s.inFlight {
		slots, size := s.scheduler.plan(simulatedConnections, s.inFlight)
		if len(s.open) >= slots {
			break
		}

		repeated := s.repeats > 0
		if repeated {
			size = 1
			s.repeats--
		}

		o := w.transact(s.random, min(size, max(1, s.inFlight/slots), s.inFlight-s.taken), slots, repeated)
		o.inFlight = s.inFlight

		if w.hotRow {
			s.queueForRow(w, &o)
		}

		s.taken += o.size
		s.open = append(s.open, simulatedTx{s.scheduler.begin(s.now), o, s.now.Add(o.duration)})
	}

	slices.SortStableFunc(s.open, func(a, b simulatedTx) int { return a.end.Compare(b.end) })
}

// queueForRow adds the wait for the hot row, which a transaction holds from the end of its first call.
func (s *simulation) queueForRow(w workload, o *observation) {
	wait := max(0, s.rowFree.Sub(s.now)-2*w.roundTrip-o.fastestCall)
	o.inHandlers, o.duration = o.inHandlers+wait, o.duration+wait
	s.rowFree = s.now.Add(o.duration)

	if o.size == 1 {
		o.fastestCall += wait
	}
}

func (s *simulation) run(w workload, duration time.Duration) (r simulationResult) {
	var finished, calls int

	for end := s.now.Add(duration); s.now.Before(end); {
		s.fillSlots(w)

		tx, o := s.open[0], s.open[0].observation
		s.now, s.open, s.taken = tx.end, s.open[1:], s.taken-o.size
		s.scheduler.end(s.now, tx.admission, o)

		finished, calls, r.largest = finished+o.finished, calls+o.calls, max(r.largest, o.size)

		if o.finished == 0 {
			s.repeats += o.calls
		} else if o.size > 1 {
			r.longestHold = max(r.longestHold, o.inHandlers)
		}
	}

	r.rate, r.callsPerEvent = float64(finished)/duration.Seconds(), float64(calls)/float64(finished)

	return r
}

func (w workload) unbatchedRate() float64 {
	if w.hotRow {
		return 1 / w.roundTrip.Seconds()
	}

	return simulatedConnections / w.transact(rand.New(rand.NewPCG(1, 2)), 1, simulatedConnections, false).duration.Seconds()
}

var simulatedWorkloads = map[string]struct {
	workload workload
	speedup  float64 // the least, relative to no batching
}{
	"one statement":   {workload{roundTrip: time.Millisecond, statements: 1}, 3.3},
	"four statements": {workload{roundTrip: time.Millisecond, statements: 4}, 1.5},
	"distant":         {workload{roundTrip: 5 * time.Millisecond, statements: 4}, 1.15},
	"processor bound": {workload{roundTrip: 100 * time.Microsecond, statements: 1, processors: 2}, 4.8},
	"slow":            {workload{roundTrip: time.Millisecond, statements: 100}, 0.98},
	"1 % fail":        {workload{roundTrip: time.Millisecond, statements: 1, failureRate: 0.01}, 2},
	"10 % fail":       {workload{roundTrip: time.Millisecond, statements: 1, failureRate: 0.1}, 0.98},
	"deadlocks":       {workload{roundTrip: time.Millisecond, statements: 2, deadlocks: 0.02}, 0.95},
	"hot row":         {workload{roundTrip: 2 * time.Millisecond, statements: 2, hotRow: true}, 0.95},
	"lock convoy":     {workload{roundTrip: time.Millisecond, statements: 1, convoy: true}, 0.95},
}

func TestSchedulerAdaptsToEachWorkloadWithinSeconds(t *testing.T) {
	t.Parallel()

	for _, before := range []string{"processor bound", "slow", "10 % fail", "deadlocks", "hot row"} {
		for name, c := range simulatedWorkloads {
			t.Run(name+" after "+before, func(t *testing.T) {
				t.Parallel()

				s := newSimulation()
				s.run(simulatedWorkloads[before].workload, 2*time.Second)
				s.run(c.workload, 8*time.Second)
				r := s.run(c.workload, 8*time.Second)

				if speedup := r.rate / c.workload.unbatchedRate(); speedup < c.speedup {
					t.Errorf("speedup %.2f, want at least %.2f", speedup, c.speedup)
				}

				if r.callsPerEvent > 1.1 {
					t.Errorf("%.3f handler calls per event", r.callsPerEvent)
				}

				if r.longestHold > 100*time.Millisecond && !c.workload.convoy && !c.workload.hotRow { // their calls include waits
					t.Errorf("a batch held its locks for %s", r.longestHold)
				}
			})
		}
	}
}

func TestSchedulerNeverBatchesASlowHandler(t *testing.T) {
	t.Parallel()

	if r := newSimulation().run(simulatedWorkloads["slow"].workload, 5*time.Second); r.largest != 1 {
		t.Errorf("a batch had %d events", r.largest)
	}
}

func TestSchedulerStaysBelow64Subtransactions(t *testing.T) {
	t.Parallel()

	w := workload{roundTrip: 100 * time.Microsecond, statements: 1, savepoints: 2}
	if r := newSimulation().run(w, time.Second); r.largest != 31 {
		t.Errorf("the largest batch had %d events, want 31", r.largest)
	}
}

func TestSchedulerRemembersThroughALullThatBatchingIsSlower(t *testing.T) {
	t.Parallel()

	s, w := newSimulation(), simulatedWorkloads["hot row"].workload
	s.run(w, 5*time.Second)
	s.inFlight = 2
	s.run(w, 20*time.Second)

	if s.scheduler.incumbent != single {
		t.Errorf("the next burst would begin with strategy %d", s.scheduler.incumbent)
	}
}
