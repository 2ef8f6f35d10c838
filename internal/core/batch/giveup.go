package batch

import (
	"slices"

	"github.com/watermill-inbox/inbox/internal/core/process"
)

// advance records the batch's next step and restarts the slot's timer, or returns an error if the batch is given up.
// running is the member whose handler runs next, or nil if the step belongs to no single member.
func (r *batch) advance(running *process.Member, committing bool) error {
	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	if r.overdue {
		return errOverdue
	}

	r.running = running
	r.started = true
	r.committing = committing
	r.slot.timer.Reset(r.batches.p.DB.Timing.Slot)

	return nil
}

// advanceToCommit is like advance, for the commit. From then on, the batch cannot be given up.
func (r *batch) advanceToCommit() error { return r.advance(nil, true) }

// giveUp ends a batch in which user code takes too long. If a handler is running, the transaction is rolled back
// without waiting for it, and all other members run alone. During a function of inbox.Batch, the members stay until the
// function returns, unless they have watchdogs. The watchdogs are paused during the shared call and cannot end it, so
// each member then runs alone, under its own watchdog.
func (r *batch) giveUp() {
	running, started, committing := r.cancelUnlessCommitting()
	if committing { // the commit may hang on a host that has vanished, so other events get the slot
		r.batches.release(r.slot)

		return
	}

	disband := running != nil || (started && r.Members[0].Call.Watchdog != nil)
	if disband {
		r.Stop(errOverdue)
		r.RescueOutputs()
	}

	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	for i := range slices.Backward(r.waiting) {
		if disband && r.Members[i] != running {
			r.requeue(i, true)
		}
	}

	r.batches.releaseLocked(r.slot, observation{})
}

func (r *batch) cancelUnlessCommitting() (running *process.Member, started, committing bool) {
	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	if !r.committing {
		r.overdue = true
		r.cancel(errOverdue)
	}

	return r.running, r.started, r.committing
}
