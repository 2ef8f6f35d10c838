package process

import (
	"context"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Step has the fields of inbox.Step, which documents them.
type Step struct {
	Name     string
	Start    time.Time
	Took     time.Duration
	Err      error
	Events   []identity.Event
	Contexts []context.Context // of their messages, without cancellation
}

// The names of steps.
const (
	StepStore    = "store"
	StepClaim    = "claim"
	StepHandler  = "handler"
	StepCommit   = "commit"
	StepComplete = "complete"
)

// Timed is called with steps. If it is nil, nothing is measured.
type Timed func(steps ...Step)

// Now returns the time at which a step begins.
func (t Timed) Now() time.Time {
	if t == nil {
		return time.Time{}
	}

	return time.Now()
}

// stopwatch collects the steps of a transaction, to report them when it has ended.
type stopwatch struct {
	timed    Timed
	begun    time.Time
	events   []identity.Event
	contexts []context.Context
	steps    []Step
}

func (t Timed) stopwatch(works ...*Work) stopwatch {
	w := stopwatch{timed: t, begun: t.Now()}
	if t == nil {
		return w
	}

	for _, work := range works {
		w.events = append(w.events, work.Event.Event)
		w.contexts = append(w.contexts, context.WithoutCancel(work.Context))
	}

	return w
}

// Now returns the time at which a step begins.
func (w *stopwatch) Now() time.Time { return w.timed.Now() }

// StepEnded adds a step that has just ended, for all its events.
func (w *stopwatch) StepEnded(name string, start time.Time, err error) {
	if w.timed != nil {
		w.steps = append(w.steps, Step{name, start, time.Since(start), err, w.events, w.contexts})
	}
}

// add adds the steps of one event.
func (w *stopwatch) add(other stopwatch) { w.steps = append(w.steps, other.steps...) }

func (w *stopwatch) tell() {
	if len(w.steps) > 0 {
		slices.SortFunc(w.steps, func(a, b Step) int { return a.Start.Compare(b.Start) })
		w.timed(w.steps...)
	}
}
