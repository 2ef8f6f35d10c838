package process

import (
	"context"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Measurement is a timed part of the work on events, such as the claim or the commit.
// inbox.Once. It has the fields of inbox.Step, which documents them.
type Measurement struct {
	Name     string
	Start    time.Time
	Took     time.Duration
	Err      error
	Events   []identity.Event
	Contexts []context.Context // the contexts of the events' messages, without cancellation
}

// The names of steps.
const (
	StepStore    = "store"
	StepClaim    = "claim"
	StepHandler  = "handler"
	StepCommit   = "commit"
	StepComplete = "complete"
)

// Timed gets the steps of a transaction after its end. If it is nil, nothing is measured.
type Timed func(steps ...Measurement)

// Now returns the time at which a step begins, or the zero time if nothing is measured.
func (t Timed) Now() time.Time {
	if t == nil {
		return time.Time{}
	}

	return time.Now()
}

// stopwatch collects the steps of some events. A nil stopwatch measures nothing.
type stopwatch struct {
	timed    Timed
	begun    time.Time
	events   []identity.Event
	contexts []context.Context
	steps    []Measurement
}

func (t Timed) stopwatch(calls ...*Call) *stopwatch {
	if t == nil {
		return nil
	}

	w := &stopwatch{timed: t, begun: time.Now()}
	for _, c := range calls {
		w.events = append(w.events, c.Event.Event)
		w.contexts = append(w.contexts, context.WithoutCancel(c.Context))
	}

	return w
}

// add adds a step that has just ended.
func (w *stopwatch) add(name string, start time.Time, err error) {
	if w != nil {
		w.steps = append(w.steps, Measurement{name, start, time.Since(start), err, w.events, w.contexts})
	}
}

// merge adds the steps of one member of the transaction.
func (w *stopwatch) merge(member *stopwatch) {
	if member != nil {
		w.steps = append(w.steps, member.steps...)
	}
}

func (w *stopwatch) report() {
	if w != nil && len(w.steps) > 0 {
		slices.SortFunc(w.steps, func(a, b Measurement) int { return a.Start.Compare(b.Start) })
		w.timed(w.steps...)
	}
}

// NoteClaimStep ends the claim step, which includes the wait for a connection.
func (t *Transaction) NoteClaimStep(err error) {
	if t.steps != nil {
		t.steps.add(StepClaim, t.steps.begun, err)
	}
}

// NoteHandlerStep ends a handler step that all members share.
func (t *Transaction) NoteHandlerStep(start time.Time, err error) {
	t.steps.add(StepHandler, start, err)
}
