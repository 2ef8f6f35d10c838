package process

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// batch is one transaction for several events. It works on copies, because members leave it when it takes too long.
type batch struct {
	batches *Batches
	members []*member // nil for those that have left
	works   []*Work
	slot    *slot
	timeout time.Duration // for locks
	ctx     context.Context
	cancel  context.CancelCauseFunc

	// Guarded by the mutex of the Batches.
	running    *Work // whose function is running, or nil
	started    bool  // the events are claimed
	committing bool
	overdue    bool // it is given up
}

var (
	errOverdue = fmt.Errorf("a handler took longer than %s in a batch: its messages are processed one by one", timing.Default().Slot)
	errEnded   = errors.New("the batch has ended")
)

// start processes a batch on a goroutine of its own: a function may end its goroutine, or wait for any of the members.
func (b *Batches) start(s *slot, members []*member) {
	r := &batch{batches: b, members: members, slot: s, timeout: b.chooseLockTimeout(len(members))}
	r.ctx, r.cancel = context.WithCancelCause(context.Background())

	copies := make([]Work, len(members))
	r.works = make([]*Work, len(members))

	for i, m := range members {
		copies[i] = *m.work
		r.works[i] = &copies[i]
	}

	s.timer = time.AfterFunc(b.p.DB.Timing.Slot, r.giveUp)

	go r.run()
}

func (r *batch) run() {
	ctx, cancel := r.batches.p.bound(r.ctx)
	defer cancel()

	_ = call.Observe(func() error { return r.batches.p.runTransaction(ctx, r.works, r) }, func(_ call.Ending, err error) { r.end(err) })
}

func (r *batch) lockTimeout() time.Duration { return r.timeout }

// beforeRun returns an error if the batch is given up.
func (r *batch) beforeRun(w *Work) error { return r.advance(w, false) }

// beforeCommit returns an error if the batch is given up. Afterwards it cannot be given up.
func (r *batch) beforeCommit() error { return r.advance(nil, true) }

func (r *batch) advance(running *Work, committing bool) error {
	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	if r.overdue {
		return errOverdue
	}

	r.running, r.started, r.committing = running, true, committing
	r.slot.timer.Reset(r.batches.p.DB.Timing.Slot)

	return nil
}

// giveUp ends a batch in which a function takes too long. The transaction is rolled back while that runs, and then all other
// events are processed alone. If no per-event handler is running, members stay until the batch returns, unless
// they have watchdogs: a shared function that hangs must run again for each message, where its time counts.
func (r *batch) giveUp() {
	running, started, committing := r.cancelUnlessCommitting()
	if committing { // perhaps on a host that has vanished
		r.batches.release(r.slot)

		return
	}

	disband := running != nil || started && r.works[0].Attempt.Watchdog != nil
	if disband {
		r.works[0].transaction.stop(errOverdue)
	}

	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	for i := range slices.Backward(r.members) {
		if disband && r.works[i] != running {
			r.requeue(i, true)
		}
	}

	r.batches.releaseLocked(r.slot, observation{})
}

func (r *batch) cancelUnlessCommitting() (running *Work, started, committing bool) {
	r.batches.mu.Lock()
	defer r.batches.mu.Unlock()

	if !r.committing {
		r.overdue = true
		r.cancel(errOverdue)
	}

	return r.running, r.started, r.committing
}

// end tells the members the result.
func (r *batch) end(err error) {
	r.cancel(errEnded)

	b := r.batches
	if err != nil {
		b.p.DB.Settings.Logger.Debug("Inbox is retrying the events of a batch individually", r.works[0].LogFields().Add(watermill.LogFields{
			"events": len(r.works), "err": err.Error(),
		}))
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	o := observation{usage: r.works[0].transaction.usage, ending: b.endingOf(err), size: len(r.works), inFlight: b.inFlight()}
	if errors.Is(err, errMayHaveTimedOut) {
		b.contention.noteOutlasted(r.slot.admission.at, r.timeout)
	} else if o.ending == conflicted {
		b.contention.noteConflict(time.Now())
	}

	// Events whose handler has run are repeated alone, so a batch wastes at most one call per event. Events after the
	// failure may share a transaction again.
	unreached := err != nil && o.calls > 0

	for i, w := range slices.Backward(r.works) {
		ran := w.result.Tx != nil
		unreached = unreached && !ran

		switch m := r.members[i]; {
		case m == nil:
		case w.result.State == unclaimed:
			m.repeated = ran && !b.collects.Load() // a function for many messages hides how many of them fail
			r.requeue(i, !unreached)
		default:
			o.finished++
			r.members[i] = nil

			b.forgetRunning(m.work)
			m.work.result, m.work.record = w.result, w.record
			m.turn <- turn{done: true}
		}
	}

	b.releaseLocked(r.slot, o)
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

// requeue moves a member to the front of the queue. The caller holds the mutex.
func (r *batch) requeue(i int, alone bool) {
	m := r.members[i]
	if m == nil {
		return
	}

	r.members[i], m.alone = nil, alone
	r.batches.forgetRunning(m.work)
	r.batches.waiting = slices.Insert(r.batches.waiting, 0, m)
}

// progress follows an attempt, and stops it by returning an error.
type progress interface {
	// beforeRun is called before the function of an event, and with nil before a function that many events share.
	beforeRun(w *Work) error
	beforeCommit() error
	// lockTimeout returns how long the functions may wait for a lock, or 0 for the database's setting.
	lockTimeout() time.Duration
}

// unbatched is the progress of a lone event, which is never stopped.
type unbatched struct{}

func (unbatched) beforeRun(*Work) error      { return nil }
func (unbatched) beforeCommit() error        { return nil }
func (unbatched) lockTimeout() time.Duration { return 0 }

// runInBatch recovers a panic, which nobody else would on the batch's goroutine. The panic recurs when the event is processed alone.
func (t *transaction) runInBatch(ctx context.Context, w *Work) error {
	err := call.Recover(func() (err error) {
		w.result.Outputs, err = w.Run(Values{Context: ctx, Of: context.WithoutCancel(w.Context)}, w.result.Tx)

		return err
	})
	if err = t.session.Explain(identity.Usable(err)); err != nil {
		if t.session.NeededIsolation() != sql.LevelDefault { // alone, it may need no other level
			t.p.learnIsolation(w, sql.LevelDefault)
		}

		return err
	}

	t.unfinished = nil
	w.consumer.learnSavepoints(t.session.SavepointUse(), true)

	return t.check(ctx, w, false)
}
