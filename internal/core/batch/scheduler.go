package batch

import "time"

// scheduler chooses the batch size and the number of concurrent transactions for one handler. [Batches] asks plan for
// both numbers, and reports each transaction through begin and end.
//
// The answer of plan depends on the active [strategy] and on the [sizer], which limits the size. With 16 connections
// and 160 events in flight, for example, narrow runs 4 batches as large as the sizer allows, wide runs 16 batches of up
// to 10 events, and single runs 16 events alone.
//
// The best strategy is found by experiment. This file measures the throughput in periods. At the end of each period,
// endPeriod in trials.go may activate another strategy.
//
// A scheduler reads no clock and is not safe for concurrent use.
type scheduler struct {
	sizer       sizer
	connections int  // the connections that the last call of plan was allowed
	observed    bool // at least one transaction has finished

	// active is the strategy in use, incumbent is the best strategy so far, and challenger is the strategy on trial.
	// All three are equal, except during a trial and the period after it.
	active, incumbent, challenger strategy
	records                       [strategies]record
	period                        tally         // the active strategy's results in this period
	periodStart                   time.Duration // the busyTime at which this period began
	round                         int           // the slots in use when the period began

	// After a switch, nothing is measured until the previous strategy's transactions, which hold connections and locks,
	// and one round of new transactions have ended.
	settling bool

	trialStart, trialDuration time.Duration // the last trial's times, including its settling

	// busyTime advances while transactions run. Periods and pauses use it, or else each burst would begin with trials.
	busyTime     time.Duration
	running      int             // the transactions that hold a slot
	runningUnder [strategies]int // the same transactions, by the strategy that has started them
	advancedAt   time.Time       // when busyTime was last brought up to date
}

// strategy is a way to spread events over transactions.
type strategy int

const (
	narrow     strategy = iota // a few large batches: best when processors are the limit
	wide                       // a batch on every connection: best when round trips are the limit
	single                     // an event on every connection: best when batches wait for each other's locks
	strategies                 // the number of strategies
)

const (
	// narrowSlots lets some transactions work while others wait for the disk.
	narrowSlots = 4
	// cautiousSize is the batch size for trials after batching has proved slower.
	cautiousSize = 4

	// A period is the unit of measurement. It has a minimum duration and a minimum number of transactions. Batches tend
	// to finish in waves, so it also consists of whole rounds, with one transaction per slot.
	periodDuration     = 100 * time.Millisecond
	periodTransactions = 8
	// maxSettling bounds the wait for the previous strategy's transactions after a switch.
	maxSettling = 2 * time.Second

	// trialBudget is the share of throughput that the trials of a slower strategy should cost.
	trialBudget   = 0.01
	minTrialPause = time.Second
	// maxCostlyTrialPause bounds the pause that trialBudget asks for. That pause ends early if the throughput changes
	// by changeFactor, see [record.isDue].
	maxCostlyTrialPause = time.Minute
	changeFactor        = 2.5

	// localCall is the most that a handler call takes if it crosses no network.
	localCall = 500 * time.Microsecond
)

// maxTrialPause bounds the time until a change of the workload is noticed.
var maxTrialPause = [strategies]time.Duration{narrow: 8 * time.Second, wide: 4 * time.Second, single: 8 * time.Second}

// ending is how a transaction ended.
type ending int

const (
	committed  ending = iota
	failed            // an error, a panic or ErrSkip
	conflicted        // a batch met a deadlock, a lock timeout or a serialization failure
	oversized         // a batch was stopped because of its duration or its subtransactions
)

// observation describes a finished transaction.
type observation struct {
	usage

	ending   ending
	size     int  // events in the transaction
	finished int  // events that need no further transaction
	inFlight int  // events of the handler that are running or waiting
	repeated bool // the event has run before, so it says nothing about new events
	duration time.Duration
}

// tally sums up observations.
type tally struct {
	transactions, batches, finished, inFlight int
	seconds                                   float64 // the period's length, measured in scheduler.busyTime
}

func (t *tally) add(o observation) {
	t.transactions++
	t.finished += o.finished
	t.inFlight += o.inFlight

	if o.size > 1 {
		t.batches++
	}
}

// hasBatches reports whether more than 5% of the transactions were batches.
func (t *tally) hasBatches() bool { return 20*t.batches > t.transactions }

func (t *tally) rate() float64 { return float64(t.finished) / max(t.seconds, 1e-9) }

// admission identifies a running transaction to the scheduler.
type admission struct {
	strategy strategy
	at       time.Time
}

func newScheduler(maxSize int) *scheduler {
	return &scheduler{round: 1, sizer: sizer{maxSize: maxSize, conflictLimit: float64(maxSize)}}
}

// plan returns how many transactions may run, and how many events the next transaction may take.
func (s *scheduler) plan(connections, inFlight int) (slots, size int) {
	s.connections = connections

	size = s.sizer.size(s.sizer.handlerTime)
	if s.incumbent == single { // the timings of single events do not show the lock waits of batches
		size = min(size, cautiousSize)
	}

	switch {
	case !s.observed: // the handler may be slow
		return min(narrowSlots, connections), 1
	case connections == 1 && s.sizer.timings < timingWindow:
		// With one connection, a batch costs no concurrency, so a few slow calls at the start must not prevent batches.
		return 1, s.sizer.size(ignoreTimings)
	case connections == 1:
		return 1, s.sizer.size(s.sizer.handlerTime)
	case s.active == single:
		return connections, 1
	case s.active == narrow && s.allowsLargeBatches():
		return min(narrowSlots, connections), s.sizer.size(max(s.sizer.narrowTime, s.sizer.fastestCall))
	default: // wide, or narrow with a handler that is too slow for it
		perConnection := (inFlight + connections - 1) / connections

		return connections, max(1, min(size, perConnection))
	}
}

// allowsLargeBatches reports whether the handler is fast enough for narrow, which removes most waiting inside calls.
func (s *scheduler) allowsLargeBatches() bool {
	const large = 16

	return s.sizer.size(s.sizer.fastestCall) > 1 && large*s.sizer.fastestCall <= targetHold.Seconds()
}

// savesLittle reports whether batches of this size save less than a third of the time per event.
func (s *scheduler) savesLittle(size int) bool {
	const batchOverhead = 1.5 // relative to a transaction for one event

	return s.sizer.overheadShare()*(1-batchOverhead/float64(size)) < 1.0/3
}

// begin records the start of a transaction.
func (s *scheduler) begin(now time.Time) admission {
	s.advance(now)
	s.running++
	s.runningUnder[s.active]++

	return admission{strategy: s.active, at: now}
}

// end records the end of a transaction.
func (s *scheduler) end(now time.Time, a admission, o observation) {
	s.advance(now)
	s.running--
	s.runningUnder[a.strategy]--
	s.observed = true

	s.learn(now, a, o)

	if a.strategy == s.active || !s.settling {
		s.period.add(o)
	}

	elapsed := s.busyTime - s.periodStart

	switch {
	case s.settling && s.hasSettled(elapsed):
		s.settling = false
		s.beginPeriod()
	case !s.settling && s.isPeriodComplete(elapsed):
		s.period.seconds = elapsed.Seconds()
		s.endPeriod()
		s.beginPeriod()
	}
}

// hasSettled reports whether measuring can begin after a switch of the strategy.
func (s *scheduler) hasSettled(elapsed time.Duration) bool {
	previousStrategyHasEnded := s.runningUnder[s.active] == s.running
	firstRoundHasEnded := s.period.transactions > s.running

	return (previousStrategyHasEnded && firstRoundHasEnded) || elapsed > maxSettling
}

// isPeriodComplete reports whether the period is long enough, and consists of whole rounds.
func (s *scheduler) isPeriodComplete(elapsed time.Duration) bool {
	ended := s.period.transactions

	return elapsed >= periodDuration && ended >= periodTransactions && ended%s.round == 0
}

func (s *scheduler) beginPeriod() {
	s.period = tally{}
	s.periodStart = s.busyTime
	s.round = s.running + 1 // the transaction that has just ended had a slot too
}

// learn updates the batch size. It is also called for a transaction that finishes after its slot has timed out.
func (s *scheduler) learn(now time.Time, a admission, o observation) {
	o.duration = now.Sub(a.at)
	s.sizer.observe(a.strategy, o)
}

// advance brings busyTime up to date.
func (s *scheduler) advance(now time.Time) {
	if s.running > 0 {
		s.busyTime += now.Sub(s.advancedAt)
	}

	s.advancedAt = now
}
