package combinations_test

import (
	"slices"

	"github.com/watermill-inbox/inbox"
)

// maxAttempts is low, so that events soon become dead letters. Pauses and delays last an hour, so only Requeue ends them.
const maxAttempts = 2

// event is the model of one event.
type event struct {
	script
	want observation

	id, customer string
	predecessor  *event // the event that the old version has recorded under this event's former identity, or nil
	seq          int    // in the order of storing
	queued       bool   // stored, and neither finished nor dead
	paused       bool   // by a backoff, RetryAfter or a delay
	hasFailed    bool
	requeued     bool // it was a dead letter, and goes first
	stepKept     bool
	isErased     bool // its record says so

	original, altered letter // of the collisions with each payload
	refused           letter // of its refusal
}

// letter is the state of a collision's dead letter.
type letter int

const (
	noLetter letter = iota
	keptLetter
	erasedLetter
)

func (e *event) eraseLetters() {
	for _, l := range []*letter{&e.original, &e.altered, &e.refused} {
		if *l == keptLetter {
			*l = erasedLetter
		}
	}

	e.want.KeptCollision, e.want.KeptRefusal = false, false
}

// keepCollision stores a letter, which outlasts its event's record. An erased letter stays erased.
func (e *event) keepCollision(altered bool) {
	l := &e.original
	if altered {
		l = &e.altered
	}

	if *l != erasedLetter {
		*l, e.want.KeptCollision = keptLetter, true
	}
}

// model predicts the state of each event once the service is idle.
type model struct {
	wiring

	events []*event
	seq    int
}

// delivery is a number of copies of an event that are in flight together.
type delivery struct {
	copies               int
	delayed, redelivered bool
	altered              bool // has another payload than the event on record
}

func (e *event) isDuplicate() bool { return e.want.State != "" || e.predecessor != nil }

func (e *event) isDead() bool { return e.want.State == inbox.StateDead && !e.queued }

func (m *model) deliver(e *event, d delivery) {
	if m.has(broadcast) {
		e.want.Broadcasts += d.copies
	}

	if e.isDuplicate() {
		e.want.Duplicates += d.copies

		if d.altered || e.predecessor != nil && e.predecessor != e {
			e.want.Collisions += d.copies

			if m.has(keptCollisions) || !m.has(skippedCollisions) && !e.isErased {
				e.keepCollision(d.altered)
			}
		}

		return
	}

	if m.mode == ordinary {
		m.handleAtOnce(e, d.copies)

		return
	}

	direct := m.mode.isDirect() && !d.delayed && !d.redelivered && !m.isHeld(e)
	if leasedByOnce := e.once && !m.wrapsHandler(); direct && e.action == skip && !leasedByOnce {
		e.callProvider() // and nothing is recorded

		return
	}

	m.seq++
	e.want.Duplicates += d.copies - 1
	e.seq, e.queued, e.paused, e.want.Payload = m.seq, true, d.delayed, payloadOf(e.id)
}

// handleAtOnce is a new event in the ordinary service. As on plain Watermill, each failure is a nack.
func (m *model) handleAtOnce(e *event, copies int) {
	switch e.action {
	case succeed:
		m.attempt(e)
		e.want.Duplicates += copies - 1
	case skip:
		e.callProvider()
	default:
		e.callProvider()

		if (e.action == refuse || e.action == stricter) && e.refused != erasedLetter {
			e.refused, e.want.KeptRefusal = keptLetter, true
		}

		failsByItself := slices.Contains([]action{fail, panics, reject, retryAfter}, e.action)
		if isDropped := m.has(ackedDrops) && e.early && failsByItself; !isDropped {
			e.want.Nacks += copies
		}
	}
}

// The following methods are the operator's actions. Each reports whether it finds the event.

func (m *model) requeue(e *event) bool {
	switch {
	case e.isDead():
		e.queued, e.requeued, e.want.Attempts, e.want.Rejected = true, true, 0, false
	case e.queued && e.paused && (e.hasFailed || m.hasTurn(e)):
		e.paused = false
	default:
		return false
	}

	return true
}

func (m *model) edit(e *event) bool {
	if !e.isDead() {
		return false
	}

	e.want.Payload = editedOf(e.id)

	return m.requeue(e)
}

func (e *event) discard() bool { return e.finishIf(e.isDead(), inbox.ResolutionDiscarded) }

func (e *event) cancel() bool { return e.finishIf(e.queued, inbox.ResolutionCancelled) }

func (e *event) erase() bool {
	e.stepKept = false

	found := e.finishIf(e.want.State != "", inbox.ResolutionErased)
	if !found && e.refused == keptLetter { // the letter stands for its event, which gets a record
		e.finish(inbox.StateProcessed)
		e.want.Resolution = inbox.ResolutionErased
	}

	e.isErased = e.want.State != ""
	e.eraseLetters()

	return found
}

func (e *event) forget() bool {
	found := e.want.State != ""
	e.finish("")
	e.stepKept, e.isErased = false, false

	return found
}

// isHeld reports whether a new event has to be stored behind others, once the events that arrived before it have had their attempts.
func (m *model) isHeld(e *event) bool {
	if m.mode != holdKeys {
		return false
	}

	m.settle()

	return slices.ContainsFunc(m.events, func(other *event) bool {
		return other.customer == e.customer && (other.queued || m.has(strictOrder) && other.isDead())
	})
}

func (m *model) hasTurn(e *event) bool {
	return !m.mode.isOrdered() || !slices.ContainsFunc(m.events, func(other *event) bool {
		before := other.requeued && !e.requeued || other.requeued == e.requeued && other.seq < e.seq

		return other.customer == e.customer && (other.queued && before || m.has(strictOrder) && other.isDead())
	})
}

// settle attempts events until none is due.
func (m *model) settle() {
	isDue := func(e *event) bool { return e.queued && !e.paused && m.hasTurn(e) }

	for i := slices.IndexFunc(m.events, isDue); i >= 0; i = slices.IndexFunc(m.events, isDue) {
		m.attempt(m.events[i])
	}

	for _, e := range m.events {
		switch {
		case !e.queued:
		case e.want.Attempts > 0, e.paused && e.hasFailed:
			e.want.State = inbox.StateWaiting
		default:
			e.want.State = inbox.StateReceived
		}
	}
}

func (m *model) attempt(e *event) {
	e.callProvider()

	switch e.action {
	case succeed:
		if e.want.Payload == editedOf(e.id) {
			e.want.EditedEffects++
		} else {
			e.want.Effects++
		}

		m.publish(e)
		e.finish(inbox.StateProcessed)
	case skip:
		e.finish(inbox.StateProcessed)
	case retryAfter:
		e.paused, e.hasFailed = true, true
	default:
		e.want.Attempts++
		e.paused, e.hasFailed = true, true

		if e.action == reject || e.want.Attempts == maxAttempts {
			e.queued, e.paused, e.want.State, e.want.Rejected = false, false, inbox.StateDead, e.action == reject
			m.poison(e)
		}
	}
}

// poison counts a copy for each death of an event. The copies have one id, so only the first has an effect.
func (m *model) poison(e *event) {
	if m.has(poisonTopic) {
		e.want.PoisonCopies++
		e.want.PoisonEffects = 1
	}
}

// publish counts one copy of each output for a commit, however often the event is delivered afterwards.
func (m *model) publish(e *event) {
	if m.has(outputs) {
		e.want.Returned++
	}

	if m.has(publishing) {
		e.want.Sent++
	}
}

// loseConfirmation counts the copy that an unconfirmed publish causes. The messages of Inbox.Publisher go first.
func (m *model) loseConfirmation(e *event) {
	if m.has(publishing) {
		e.want.Sent++
	} else {
		e.want.Returned++
	}
}

func (e *event) callProvider() {
	if e.once && !e.stepKept {
		e.stepKept = true
		e.want.ProviderCalls++
	}
}

func (e *event) finishIf(found bool, resolution inbox.ResolutionKind) bool {
	if attempts := e.want.Attempts; found && (e.queued || e.isDead()) {
		e.finish(inbox.StateProcessed)
		e.want.Attempts, e.want.Resolution = attempts, resolution
	}

	return found
}

func (e *event) finish(state inbox.State) {
	e.queued, e.paused, e.hasFailed, e.requeued = false, false, false, false
	e.want.State, e.want.Attempts, e.want.Rejected, e.want.Payload, e.want.Resolution = state, 0, false, "", ""
}
