package leasemodel

import "slices"

// store is a transaction of the subscriber. It inserts the ledger row and, if that is new, the payload row. It waits
// for a process in same-transaction mode that has inserted the same ledger row and not committed yet.
//
// An event with stored outputs is stored again, so that they are published: a process may have died between its commit
// and publishing them.
func (m model) store(s state, w, e uint8, do emit) {
	ev, to := &s.events[e], &s.workers[w]

	ready := ev.inBroker && !to.toAck[e]
	if m.ackBeforeCommit {
		ready = to.toAck[e]
	}

	if !ready || s.sameTx == (sameTx{fresh, e}) {
		return
	}

	st := step{verb: storesNothing, who: w + 1, event: e}

	if m.lookBeforeStore && m.ordered && ev.ledger == absent && to.looked[e] == notYet {
		to.looked[e] = s.lookIntoOrder(e)
		st.verb = looksIntoOrder
		do(st, s)

		return
	}

	to.toAck[e] = !m.ackBeforeCommit

	if m.ordered { // redeliveries are tested by the other scenarios
		to.toAck[e], ev.inBroker, ev.acked = false, false, true
	}

	if ev.ledger != absent && (!m.storeUnseen || ev.row.exists) {
		if !m.ackUnpublished && ev.outputs && !ev.row.exists {
			m.insert(&s, e, m.ordered)
			m.makeDue(&s, w, notYet, false)

			st.verb = storesAgain
		}

		do(st, s)

		return
	}

	ev.ledger = max(ev.ledger, unprocessed)
	wasHeld := m.isHeld(&s)
	m.refuse(s, e, st, do)
	m.insert(&s, e, m.waits(&s, w, e))

	if !m.storeActive && !m.lookBeforeStore {
		m.makeDue(&s, w, notYet, false)
	}

	to.looked[e] = notYet
	st.verb = stores
	do(st, s)

	if at, free := m.freeSlot(&s, w); free && (!m.ordered || m.direct && (!wasHeld || m.leaseHeld)) {
		m.lease(&s, at, e)
		at.in(&s).phase = held
		st.verb = storesLeased
		do(st, s)
	}
}

// isHeld reports whether the ordering key has a row that a new message must not overtake.
func (m model) isHeld(s *state) bool {
	return m.isBlocked(s) || slices.ContainsFunc(s.events[:], func(ev event) bool { return ev.row.exists && !ev.row.dead })
}

// refuse stores the event as a dead letter that no handler has seen.
func (m model) refuse(s state, e uint8, st step, do emit) {
	if !m.refuses || !s.incident() {
		return
	}

	m.insert(&s, e, true)
	s.events[e].row.dead, s.events[e].died = true, true

	st.verb = storesRefused
	do(st, s)
}

func (m model) waits(s *state, w, e uint8) bool {
	switch {
	case !m.ordered || m.storeActive:
		return false
	case m.lookBeforeStore:
		return s.workers[w].looked[e] != sawNothing
	default:
		return true
	}
}

func (m model) ackBroker(s state, w, e uint8, do emit) {
	ev, from := &s.events[e], &s.workers[w]

	if m.ackBeforeCommit {
		if !ev.inBroker || from.toAck[e] {
			return
		}
	} else if !from.toAck[e] {
		return
	}

	from.toAck[e] = m.ackBeforeCommit
	ev.inBroker, ev.acked = false, true

	do(step{verb: acksBroker, who: w + 1, event: e}, s)
}

// redeliver is a producer that publishes the event again, or a broker that redelivers it. Without an ack, this is not
// an incident.
func (m model) redeliver(s state, e uint8, do emit) {
	ev := &s.events[e]
	if m.ordered || ev.inBroker || !ev.acked || !s.incident() {
		return
	}

	ev.inBroker = true

	do(step{verb: redelivers, event: e}, s)
}
