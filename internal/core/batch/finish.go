package batch

import (
	"errors"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/store"
)

// finish is called when the batch's transaction has ended with err. It tells the members their results, tells the
// scheduler how the batch went, and releases the slot.
func (r *batch) finish(err error) {
	r.cancel(errEnded)

	b := r.batches
	if err != nil {
		fields := r.Members[0].Call.Event.LogFields().Add(watermill.LogFields{
			"events": len(r.Members), "err": err.Error(),
		})
		b.p.DB.Settings.Logger.Debug("Inbox is retrying the events of a batch individually", fields)

		for _, m := range r.Members {
			m.NoteRepeat(err)
		}
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	o := observation{usage: r.usage, ending: b.endingOf(err), size: len(r.Members), inFlight: b.inFlight()}
	if errors.Is(err, errMayHaveTimedOut) {
		b.contention.noteOutlasted(r.slot.admission.at, r.timeout)
	} else if o.ending == conflicted {
		b.contention.noteConflict(time.Now())
	}

	failedAfterCalls := err != nil && o.calls > 0
	o.finished = r.dismissMembers(failedAfterCalls)

	b.releaseLocked(r.slot, o)
}

// dismissMembers gives each member with a final outcome its result, and returns the number of these members. It puts
// the other members back into the queue. The caller holds Batches.mu.
//
// Events whose handler has run are repeated alone, so a batch wastes at most one call per event. Events that a failed
// batch has not reached may share a transaction again. If the handler of C fails in a batch of A, B, C, D and E, then
// A, B and C run alone, and D and E may join another batch. If no handler has run, all unfinished events run alone.
func (r *batch) dismissMembers(failedAfterCalls bool) (finished int) {
	b := r.batches

	// The loop goes backwards, and unreached stays true until it meets the last member that has run.
	unreached := failedAfterCalls

	for i, m := range slices.Backward(r.Members) {
		ran := m.HasRun()
		unreached = unreached && !ran

		switch w := r.waiters[i]; {
		case w == nil: // the member has already left the batch, see giveUp
		case m.Outcome == attempt.Unclaimed:
			// The sizer ignores repeated calls. With inbox.Batch it must count them: the function returns one error for
			// all events, so only the repetitions show how many of them fail.
			w.repeated = ran && !b.collects.Load()
			alone := !unreached
			r.requeue(i, alone)
		default:
			finished++
			r.waiters[i] = nil

			b.forgetRunning(w.call)
			w.turn <- turn{member: m}
		}
	}

	return finished
}

func (b *Batches) endingOf(err error) ending {
	switch class := b.p.DB.Engine.ClassifyError(err); {
	case err == nil:
		return committed
	case errors.Is(err, errOversized):
		return oversized
	case class == store.Conflict, class == store.Locked, errors.Is(err, errMayHaveTimedOut):
		return conflicted
	default:
		return failed
	}
}

// requeue moves a member to the front of the queue. The caller holds Batches.mu.
func (r *batch) requeue(i int, alone bool) {
	w := r.waiters[i]
	if w == nil {
		return
	}

	r.waiters[i] = nil
	w.alone = alone
	r.batches.forgetRunning(w.call)
	r.batches.waiting = slices.Insert(r.batches.waiting, 0, w)
}
