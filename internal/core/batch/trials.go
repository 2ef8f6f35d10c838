package batch

import "time"

// The scheduler finds the fastest strategy by trials. Now and then a challenger runs for one period, between two
// periods of the incumbent:
//
//	period  active      at its end, endPeriod
//	1       incumbent   notes the incumbent's rate, and activates a challenger whose trial is due (startDueTrial)
//	2       challenger  notes the challenger's rate, and activates the incumbent again
//	3       incumbent   compares the challenger with the mean of periods 1 and 3, and adopts the winner (judgeTrial)
//
// A challenger that loses pauses for long enough that its trials cost about trialBudget of the throughput. If a trial
// of 200 ms was 10% slower, it has lost 20 ms, so the next trial follows after 2 s at the earliest.

// endPeriod chooses the strategy for the next period.
func (s *scheduler) endPeriod() {
	s.sizer.relax(s.period.batches > 0)

	isFirstPeriod := s.periodStart == 0

	switch {
	case s.active != s.incumbent: // the challenger's trial is over
		s.records[s.active].rate = s.period.rate()
		s.trialDuration = s.busyTime - s.trialStart
		s.activate(s.incumbent)
	case s.challenger != s.incumbent: // the incumbent's period after the trial is over
		s.adopt(s.judgeTrial())
	case !s.isPromising(s.incumbent), isFirstPeriod && s.sizer.fastestCall > localCall.Seconds():
		// The incumbent no longer suits the load, or the first period shows calls over a network. In both cases, wide
		// takes over without a trial.
		s.adopt(wide)
	default:
		s.startDueTrial()
	}
}

func (s *scheduler) adopt(winner strategy) {
	s.incumbent = winner
	s.challenger = winner
	s.activate(winner)
}

func (s *scheduler) activate(next strategy) {
	s.settling = next != s.active
	s.active = next
}

func (s *scheduler) startDueTrial() {
	// Without a network, narrow is probably best, and in a short burst a trial would cost more than it gains.
	if s.incumbent == narrow && s.busyTime < minTrialPause && s.sizer.fastestCall < localCall.Seconds() {
		return
	}

	for _, candidate := range [...]strategy{wide, single, narrow} {
		isChallenger := candidate != s.incumbent && s.isPromising(candidate)
		if isChallenger && s.records[candidate].isDue(s.busyTime, s.period.rate()) {
			s.records[s.incumbent].rate = s.period.rate()
			s.trialStart = s.busyTime
			s.challenger = candidate
			s.activate(candidate)

			return
		}
	}
}

// isPromising reports whether a strategy could be the best for the load of the last period.
func (s *scheduler) isPromising(candidate strategy) bool {
	switch candidate {
	case narrow:
		return s.isNarrowPromising()
	case single:
		return s.isSinglePromising()
	default:
		return s.isWidePromising()
	}
}

// isNarrowPromising requires several events in flight for each of narrow's slots, and a fast handler. As a challenger,
// narrow runs only against wide, and only if its best possible rate exceeds the current rate.
func (s *scheduler) isNarrowPromising() bool {
	p := s.period
	// p.inFlight is a sum over the period's transactions, so this requires an average of three events per slot.
	busy := p.inFlight >= 3*narrowSlots*p.transactions
	perEvent := s.sizer.fastestCall + s.sizer.leastOverhead/float64(s.sizer.size(s.sizer.fastestCall))
	couldWin := p.hasBatches() && narrowSlots/perEvent > p.rate()

	return busy && (s.incumbent == narrow || (s.incumbent == wide && couldWin)) && s.allowsLargeBatches()
}

// isSinglePromising lets single challenge only a strategy that forms batches. These batches must be small, or the best
// possible rate without batches must exceed the current rate.
func (s *scheduler) isSinglePromising() bool {
	p := s.period
	areSmall := p.finished < 2*cautiousSize*p.transactions
	couldWin := float64(s.connections)/(s.sizer.fastestCall+s.sizer.overhead) > p.rate()

	return s.incumbent == single || (p.hasBatches() && (areSmall || couldWin))
}

// isWidePromising lets wide challenge single only if events are queueing. Without a queue, wide forms no batches, and
// would win a tie with single that says nothing about the next burst.
func (s *scheduler) isWidePromising() bool {
	hasQueue := s.period.inFlight > 2*s.connections*s.period.transactions

	return s.incumbent != single || hasQueue
}

// judgeTrial returns the faster strategy, and schedules the next trial of the slower strategy.
func (s *scheduler) judgeTrial() strategy {
	incumbent := &s.records[s.incumbent]
	challenger := &s.records[s.challenger]
	incumbent.rate = (incumbent.rate + s.period.rate()) / 2

	toBeat := s.score(s.incumbent)
	score := s.score(s.challenger)
	if score >= toBeat {
		*incumbent = record{due: s.busyTime + minTrialPause} // soon, because the result may be noise

		return s.challenger
	}

	lost := s.trialDuration.Seconds() * (1 - score/toBeat)
	affordable := time.Duration(lost / trialBudget * float64(time.Second))
	challenger.pause = min(max(minTrialPause, affordable, 2*challenger.pause), maxTrialPause[s.challenger])
	challenger.due = s.busyTime + challenger.pause

	// If a batching strategy has lost, its next trial also waits until this trial's cost is repaid. The strategy single
	// is exempt, because a wrong verdict must not keep batching slower than no batching for long.
	if s.challenger != single {
		challenger.repaid = s.busyTime + min(affordable, maxCostlyTrialPause)
		challenger.lostTo = toBeat
	}

	return s.incumbent
}

// score returns a strategy's throughput. Below saturation all strategies keep up, and wide has the lowest latency, so
// wide wins a tie.
func (s *scheduler) score(of strategy) float64 {
	rate := s.records[of].rate
	if of == wide {
		return 1.03 * rate // a difference of up to 3% counts as a tie
	}

	return rate
}

// record is a strategy's result in the current comparison, and the time of its next trial.
type record struct {
	rate  float64
	pause time.Duration // the latest pause between two trials
	due   time.Duration // the value of scheduler.busyTime from which the next trial may start

	repaid time.Duration // the busyTime at which the last trial's cost has fallen to trialBudget
	lostTo float64       // the winner's throughput in that trial
}

// isDue reports whether the strategy's next trial may start. The pause must be over. In addition, the last trial's cost
// must be repaid, or the incumbent's current rate must differ from lostTo by more than changeFactor.
func (r *record) isDue(busyTime time.Duration, rate float64) bool {
	changed := rate > changeFactor*r.lostTo || changeFactor*rate < r.lostTo

	return busyTime >= r.due && (busyTime >= r.repaid || changed)
}
