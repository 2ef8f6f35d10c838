package leasemodel

// fenced reports whether the statement's fence lets this delivery change the row.
func (m model) fenced(s *state, at place, d delivery) bool {
	r := s.events[d.event].row
	mine := r.exists && r.owner == at.owner()

	switch {
	case m.fenceByOwner:
		return mine
	case m.fenceByAttempts:
		return mine && r.attempts == d.attempt
	default:
		return mine && r.leases == d.lease
	}
}

// locked is state.locked, unless a removed rule says otherwise.
func (m model) locked(s *state, e uint8) bool {
	return !m.inTxUnlocked && s.locked(e)
}

// finish has the steps that a handler, or the router after it, can take with a delivery. All statements wait for locks.
func (m model) finish(s state, at place, d delivery, do emit) {
	st := step{who: at.owner(), event: d.event, attempt: d.attempt, claim: d.claim}

	switch d.phase {
	case running:
		if m.plain {
			m.complete(s, at, d, st, do)
		}

		if m.inTx {
			m.beginInTx(s, at, d, st, do)
		}

		m.fail(s, at, d, st, do)
	case inTx:
		m.commitInTx(s, at, st, do)
		m.rollBackInTx(s, at, st, do)
	case finished:
		m.complete(s, at, d, st, do)
		m.fail(s, at, d, st, do)
	case exhausted:
		m.markDead(s, at, d, st, do)
	}
}

// complete is the transaction of an ack: it marks the ledger row as processed, deletes the payload row, and makes the
// next row of the ordering key due.
func (m model) complete(s state, at place, d delivery, st step, do emit) {
	mine := m.fenced(&s, at, d) || m.completeUnfenced && s.events[d.event].row.exists
	if mine && m.locked(&s, d.event) {
		return
	}

	if mine && m.ordered && m.lookBeforeMakeDue && d.look == notYet {
		at.in(&s).look = s.lookIntoOrder(d.event)
		st.verb = looksIntoOrder
		do(st, s)

		return
	}

	*at.in(&s) = delivery{}

	ev := &s.events[d.event]

	st.verb = completes
	if d.phase == finished {
		ev.published = true
		st.verb = publishesAndAcks
	}

	if mine {
		if d.phase == running {
			ev.completed++
		}

		ev.ledger, ev.outputs = processed, false
		m.remove(&s, d.event)
		m.makeDue(&s, at.worker, d.look, m.stayAtComplete)
	}

	m.raise(&s, at.worker, d)
	do(st, s)
}

// fail is a nack. It schedules the next attempt, or makes the message a dead letter after the last. The next attempt is
// due at once, because there is no time in the model.
func (m model) fail(s state, at place, d delivery, st step, do emit) {
	r := &s.events[d.event].row

	mine := m.fenced(&s, at, d) || m.failUnfenced && r.exists
	if mine && m.locked(&s, d.event) {
		return
	}

	if d.phase == finished && !s.incident() { // publishing failed
		return
	}

	*at.in(&s) = delivery{}

	switch {
	case !mine:
	case d.phase == running && r.attempts >= m.maxAttempts:
		m.die(&s, at.worker, d.event)
	default:
		r.owner, r.due = 0, past
		if m.forgetCount {
			r.attempts--
		}

		if m.claimUncounted {
			r.attempts++
		}

		s.mark(d.event, lost)

		if m.ordered && !m.stayAtFailure {
			r.due = never

			m.raise(&s, at.worker, d)
			m.makeDue(&s, at.worker, notYet, false)
		}
	}

	m.raise(&s, at.worker, d)

	st.verb = fails
	do(st, s)
}

// markDead makes a dead letter of a message that has used up its attempts because its last worker died or stalled.
func (m model) markDead(s state, at place, d delivery, st step, do emit) {
	mine := m.fenced(&s, at, d)
	if mine && m.locked(&s, d.event) {
		return
	}

	*at.in(&s) = delivery{}

	if mine {
		m.die(&s, at.worker, d.event)
	}

	m.raise(&s, at.worker, d)

	st.verb = marksDead
	do(st, s)
}

// beginInTx locks the row, if the fence allows it, and checks whether the event was already processed.
func (m model) beginInTx(s state, at place, d delivery, st step, do emit) {
	ev := &s.events[d.event]

	if m.effectBeforeLock {
		ev.effects++
	}

	mine := m.fenced(&s, at, d) || m.inTxUnfenced && ev.row.exists

	switch {
	case m.locked(&s, d.event):
		return
	case !mine:
		*at.in(&s) = delivery{}
		st.verb = losesLease
	case ev.ledger == processed && !m.trustClaim:
		at.in(&s).phase = finished
		st.verb = findsIt
	default:
		at.in(&s).phase = inTx
		st.verb = locks
	}

	do(st, s)
}

func (m model) commitInTx(s state, at place, st step, do emit) {
	at.in(&s).phase = finished

	ev := &s.events[st.event]
	ev.ledger, ev.outputs = processed, true

	if !m.effectBeforeLock {
		ev.effects++
	}

	if m.deleteInTx {
		m.remove(&s, st.event)
		m.makeDue(&s, at.worker, notYet, false)
	}

	st.verb = commits
	do(st, s)
}

func (m model) rollBackInTx(s state, at place, st step, do emit) {
	at.in(&s).phase = running

	st.verb = rollsBack
	do(st, s)
}

// remove deletes the payload row.
func (m model) remove(s *state, e uint8) {
	s.events[e].row = row{}
	s.mark(e, lost)
}

// die keeps the row as a dead letter, and makes the next row of the ordering key due.
func (m model) die(s *state, w, e uint8) {
	ev := &s.events[e]
	ev.row.dead, ev.row.due, ev.row.owner = true, never, 0
	ev.died = true

	if m.deleteDead {
		ev.row = row{}
	}

	s.mark(e, lost)
	m.makeDue(s, w, notYet, m.stayAtDeath)
}
