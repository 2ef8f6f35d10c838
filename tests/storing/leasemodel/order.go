package leasemodel

import "slices"

// All of this is done with the ordering key's lock held from before the first look, so that each is part of one step.

// lookIntoOrder returns which row of the ordering key is next, apart from e; sawNothing if all others are dead.
func (s *state) lookIntoOrder(e uint8) look {
	seen := sawNothing

	for other := range uint8(events) {
		r := s.events[other].row
		if other == e || !r.exists || r.dead {
			continue
		}

		if seen == sawNothing || r.seq < s.events[seen-sawEvent].row.seq {
			seen = sawEvent + look(other)
		}
	}

	return seen
}

// active returns the active row of the ordering key, if the worker sees it.
func (m model) active(s *state, w uint8) (e uint8, ok bool) {
	for e := range uint8(events) {
		if r := s.events[e].row; r.exists && r.due != never && (r.seq >= s.workers[w].bound || m.requeued(r)) {
			return e, true
		}
	}

	return 0, false
}

// requeued reports whether the row is looked up separately, because it was requeued.
func (m model) requeued(r row) bool {
	return r.exists && !r.dead && r.requeued && !m.requeuedUnseen && (!m.requeuedAttempted || r.attempts == 0)
}

// first returns the row that is next: the one with the lowest number of those that were requeued, or else of those that
// the worker sees.
func (m model) first(s *state, w uint8) (first *row) {
	for _, again := range [...]bool{true, false} {
		for e := range s.events {
			r := &s.events[e].row
			if !r.exists || r.dead || again && !m.requeued(*r) || !again && r.seq < s.workers[w].bound {
				continue
			}

			if first == nil || r.seq < first.seq != m.makeNewestDue {
				first = r
			}
		}

		if first != nil {
			break
		}
	}

	return first
}

// makeDue makes the next row of the ordering key active, unless another one is.
func (m model) makeDue(s *state, w uint8, looked look, forgotten bool) {
	if !m.ordered || forgotten || m.isBlocked(s) && !m.blockIgnored {
		return
	}

	bound := &s.workers[w].bound

	if e, ok := m.active(s, w); ok {
		*bound = max(*bound, m.boundOf(s.events[e].row))

		return
	}

	next := m.first(s, w)

	switch {
	case looked == sawNothing:
		return
	case looked != notYet:
		next = &s.events[looked-sawEvent].row
	}

	if next != nil && next.exists {
		next.due = past
		*bound = max(*bound, m.boundOf(*next))
	}
}

// isBlocked reports whether a dead letter blocks the ordering key.
func (m model) isBlocked(s *state) bool {
	return m.strict && slices.ContainsFunc(s.events[:], func(ev event) bool { return ev.row.dead })
}

// boundOf returns from which number on the others of the ordering key are, as far as this row tells.
func (m model) boundOf(r row) uint8 {
	if r.requeued && !m.boundRequeued {
		return 0
	}

	return r.seq
}

// raise raises the worker's bound for the ordering key to the message that it had.
func (m model) raise(s *state, w uint8, d delivery) {
	if !m.ordered {
		return
	}

	from := d.seq
	if m.boundPast {
		from++
	}

	s.workers[w].bound = max(s.workers[w].bound, from)
}

// requeue resets the attempts of a dead row. A worker's process does this. With an ordering key, the row is next: it is
// due at once unless the active row is leased.
func (m model) requeue(s state, w, e uint8, do emit) {
	ev := &s.events[e]
	if !ev.row.dead || !s.incident() {
		return
	}

	ev.row.dead, ev.row.due, ev.row.attempts, ev.row.requeued = false, past, 0, m.ordered
	ev.seen = 0
	s.mark(e, outdated)

	if m.ordered && !m.requeueActive {
		ev.row.due = never

		if other, ok := m.active(&s, w); ok {
			r := &s.events[other].row
			if m.waitLeased || r.owner == 0 || m.waitExpired && r.due == past {
				r.due = never
			}
		}

		m.makeDue(&s, w, notYet, false)
	}

	do(step{verb: requeues, event: e}, s)
}

// discard completes a dead letter without effect.
func (m model) discard(s state, w, e uint8, do emit) {
	ev := &s.events[e]
	if !ev.row.dead {
		return
	}

	m.remove(&s, e)

	ev.discarded, ev.outputs = true, false
	if !m.discardOpen {
		ev.ledger = processed
	}

	m.makeDue(&s, w, notYet, m.stayAtDiscard)
	do(step{verb: discards, event: e}, s)
}

// cancel completes a waiting event without effect. Its lease may have ended while a worker still has it.
func (m model) cancel(s state, w, e uint8, do emit) {
	ev := &s.events[e]

	waiting := ev.row.exists && !ev.row.dead && ev.row.due != future && ev.ledger == unprocessed
	if !m.cancels || !waiting || s.locked(e) && !m.cancelLocked || !s.incident() {
		return
	}

	m.remove(&s, e)

	ev.discarded, ev.ledger = true, processed

	m.makeDue(&s, w, notYet, m.stayAtCancel)
	do(step{verb: cancels, event: e}, s)
}
