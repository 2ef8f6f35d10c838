package process

import (
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/session"
)

// cautiousCalls is for how many calls a consumer's batches set savepoints after its handler has needed a savepoint. Omitting them
// again risks one failed batch, which wastes far fewer calls.
const cautiousCalls = 1000

// habits is how a consumer's recent calls have used savepoints. It affects only the number of round trips, so concurrent calls
// may overwrite each other's findings.
type habits struct {
	beginsWithSavepoint atomic.Bool
	cautiousCallsLeft   atomic.Int32
}

// habitsOf returns nil if the consumer has shown no habits.
func (p *Processor) habitsOf(w *Work) *habits {
	found, _ := p.habits.Load(w.Consumer)
	h, _ := found.(*habits)

	return h
}

// wantsSpare reports whether the claim should set the handler's first savepoint. With a former identity, two claims precede the handler.
func (t *transaction) wantsSpare() bool {
	if t.tx.Batch || t.works[0].Former != nil {
		return false
	}

	h := t.p.habitsOf(t.works[0])

	return h != nil && h.beginsWithSavepoint.Load()
}

// mayOmitSavepoints is true only in a batch, where any failure already repeats the handlers.
func (t *transaction) mayOmitSavepoints(w *Work) bool {
	if !t.tx.Batch {
		return false
	}

	h := t.p.habitsOf(w)

	return h == nil || h.cautiousCallsLeft.Load() <= 0
}

// learnHabits follows a call that has succeeded. A failing handler ends its batch with or without savepoints.
func (t *transaction) learnHabits(w *Work) {
	use, h := t.session.SavepointUse(), t.p.habitsOf(w)

	if h == nil {
		if use == (session.SavepointUse{}) {
			return
		}

		stored, _ := t.p.habits.LoadOrStore(w.Consumer, new(habits))
		h = stored.(*habits)
	}

	if !t.tx.Batch {
		h.beginsWithSavepoint.Store(use.First)
	}

	if use.Needed {
		h.cautiousCallsLeft.Store(cautiousCalls)
	} else if h.cautiousCallsLeft.Load() > 0 {
		h.cautiousCallsLeft.Add(-1)
	}
}
