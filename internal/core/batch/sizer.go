package batch

import (
	"math"
	"time"
)

const (
	// targetHold is how long the handlers of a batch should take together, and thus hold their row locks.
	targetHold = 75 * time.Millisecond
	// maxRepeated is the share of handler calls that failed batches may waste.
	maxRepeated = 0.075
	// failureWindow is roughly the number of recent handler calls that determine the failure rate.
	failureWindow = 1000
	// timingWindow is roughly the number of recent transactions that determine the timings.
	timingWindow = 8
	// maxSubtransactions keeps a batch inside PostgreSQL's cache of 64 subtransactions. An overflow slows down the
	// snapshots of all sessions, and replicas.
	maxSubtransactions = 63

	conflictShrink = 0.7 // after a conflict, the limit is at most this share of the batch's size
	victimShrink   = 0.9 // multiplies the limit for each further victim of a deadlock
	conflictGrowth = 1.1 // multiplies the limit in each period
)

// sizer estimates the best batch size from the handler's speed, failures, lock conflicts and savepoints.
//
// observe updates the estimates after each transaction, and size returns the lowest of the limits that follow from
// them. For example, calls of 1 ms allow 75 events (targetHold). If 1% of the calls fail, at most 14 events remain
// (maxRepeated). If each call also sets 7 savepoints, at most 9 remain (maxSubtransactions). Lock conflicts, or a low
// overhead per transaction, can reduce the size further.
type sizer struct {
	maxSize int

	timings         int     // number of transactions timed
	handlerTime     float64 // seconds per handler call
	narrowTime      float64 // handlerTime under the narrow strategy, where calls wait less for each other
	fastestCall     float64 // seconds per handler call that waits for neither a lock nor a processor
	overhead        float64 // seconds per transaction outside handlers
	leastOverhead   float64 // overhead without waiting for a processor
	failureRate     float64 // failures per handler call
	conflictLimit   float64 // the size that lock conflicts allow
	subtransactions float64 // the recent peak of savepoints per handler call
}

// ignoreTimings is the call time with which size applies only the limits that do not depend on timings.
const ignoreTimings = 0

// size returns the largest worthwhile batch for calls that take callTime seconds.
func (s *sizer) size(callTime float64) int {
	// A failure wastes the calls up to the failing call, (size+1)/2 on average. Division by zero yields +Inf: no limit.
	failureLimit := 2*maxRepeated/s.failureRate - 1
	savepointLimit := maxSubtransactions / math.Round(s.subtransactions)
	size := min(s.conflictLimit, failureLimit, savepointLimit)

	if callTime > 0 {
		size = min(size, targetHold.Seconds()/callTime)
	}

	if callTime > 0 && s.overhead > 0 {
		// This size minimises overhead/size + failureRate*size/2*(handlerTime+overhead), the avoidable time per event.
		size = min(size, math.Sqrt(2*s.overheadShare()/s.failureRate))
	}

	return max(1, int(size))
}

// observe learns from a finished transaction. startedBy is the strategy that was active when the transaction began.
func (s *sizer) observe(startedBy strategy, o observation) {
	s.subtransactions = max(s.subtransactions, float64(o.subtransactions))

	if o.calls == 0 || o.repeated {
		return
	}

	s.failureRate *= math.Pow(1-1.0/failureWindow, float64(o.calls))

	perCall := o.inHandlers.Seconds() / float64(o.calls)

	switch o.ending {
	case conflicted:
		s.conflictLimit = max(2, min(victimShrink*s.conflictLimit, conflictShrink*float64(o.size)))
		s.failureRate += 1.0 / failureWindow
	case failed:
		s.failureRate += 1.0 / failureWindow
	case oversized: // earlier timings are obsolete
		s.timings = max(s.timings, timingWindow)
		s.handlerTime = perCall
		s.narrowTime = perCall
		s.fastestCall = o.fastestCall.Seconds()
	case committed:
		s.averageTimings(startedBy, o, perCall)
	}
}

// averageTimings adds a committed transaction to the moving averages. perCall is its time per handler call, in seconds.
func (s *sizer) averageTimings(startedBy strategy, o observation, perCall float64) {
	s.timings++
	weight := 1 / float64(min(s.timings, timingWindow))
	s.handlerTime += weight * (perCall - s.handlerTime)
	s.fastestCall = recentMinimum(s.fastestCall, o.fastestCall.Seconds(), weight)

	overhead := (o.duration - o.inHandlers).Seconds()
	s.overhead += weight * (overhead - s.overhead)
	s.leastOverhead = recentMinimum(s.leastOverhead, overhead, weight)

	if startedBy == narrow {
		s.narrowTime += weight * (perCall - s.narrowTime)
	}
}

// recentMinimum follows lower samples at once, and higher samples gradually.
func recentMinimum(current, sample, weight float64) float64 {
	return min(sample, current+weight*(sample-current))
}

// relax loosens the limits whose cause may have gone. It is called once per period.
func (s *sizer) relax(hadBatches bool) {
	if hadBatches || s.conflictLimit < cautiousSize { // without batches, the absence of conflicts proves nothing
		s.conflictLimit = min(conflictGrowth*s.conflictLimit, float64(s.maxSize))
	}

	s.subtransactions *= 0.99 // an old peak fades slowly
}

// overheadShare returns the part of an unbatched transaction's time that batching can save.
func (s *sizer) overheadShare() float64 {
	if s.overhead <= 0 {
		return 0
	}

	return s.overhead / (s.overhead + s.handlerTime)
}

func (s *sizer) expectedDuration(size int) time.Duration {
	return time.Duration((s.overhead + float64(size)*s.handlerTime) * float64(time.Second))
}
