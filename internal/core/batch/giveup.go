package batch

import (
	"slices"

	"github.com/watermill-inbox/inbox/internal/core/process"
)

// One slow handler must not hold up the other events of its batch. So the batch's goroutine reports each step through
// advance, which restarts the slot's timer. If a step outlasts the timer, giveUp runs on the timer's goroutine, and the
// next call of advance fails.

// stage is how far a batch has got.
type stage uint8

const (
	claiming   stage = iota // the batch is beginning its transaction, or claiming its events
	working                 // the events are claimed, and the handlers or the steps after them are running
	committing              // the batch can no longer be given up
)

// advance records the batch's next step and restarts the slot's timer, or returns an error if the batch is given up.
// running is the member whose handler runs next, or nil if the step belongs to no single member.
func (r *batch) advance(next stage, running *process.Member) error {
	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	if r.overdue {
		return errOverdue
	}

	r.running = running
	r.stage = next
	r.slot.timer.Reset(r.batches.p.DB.Timing.Slot)

	return nil
}

// advanceToHandler is called before the handler of m.
func (r *batch) advanceToHandler(m *process.Member) error { return r.advance(working, m) }

// advanceToSharedWork is called after the last handler, before the functions of inbox.Batch.
func (r *batch) advanceToSharedWork() error { return r.advance(working, nil) }

// advanceToCommit is called before the commit.
func (r *batch) advanceToCommit() error { return r.advance(committing, nil) }

// giveUp ends a batch in which a step takes too long, and releases its slot. What becomes of the members depends on the
// step:
//
//   - During the claim, the batch's context is cancelled, and the members stay until the batch has failed.
//   - During a handler, the batch is disbanded: it is rolled back without waiting for the handler, and all other
//     members run alone.
//   - During a function of inbox.Batch, the members stay until the function returns. If they have watchdogs, the batch
//     is disbanded instead. The watchdogs are paused during the shared call and cannot end it, so each member then runs
//     alone, under its own watchdog.
//   - During the commit, the batch continues.
func (r *batch) giveUp() {
	running, reached := r.cancelUnlessCommitting()
	if reached == committing { // the commit may hang on a host that has vanished, so other events get the slot
		r.batches.release(r.slot)

		return
	}

	disband := running != nil || (reached == working && r.Members[0].Call.Watchdog != nil)
	if disband {
		r.Stop(errOverdue)
		r.RescueOutputs()
	}

	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	const alone = true

	for i := range slices.Backward(r.waiters) {
		if disband && r.Members[i] != running {
			r.requeue(i, alone)
		}
	}

	r.batches.releaseLocked(r.slot, observation{})
}

// cancelUnlessCommitting marks the batch as overdue and cancels its context, unless the commit has begun. It returns
// what advance has recorded last.
func (r *batch) cancelUnlessCommitting() (running *process.Member, reached stage) {
	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	if r.stage != committing {
		r.overdue = true
		r.cancel(errOverdue)
	}

	return r.running, r.stage
}
