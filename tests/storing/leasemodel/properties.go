package leasemodel

import "fmt"

// check returns which property a step or the state after it violates; "" if none.
func (m model) check(from state, st step, to state) string {
	for e := range m.events {
		a, b := from.events[e], to.events[e]

		for _, wrong := range [...]string{
			once(b), counted(a, st, e == st.event, b), kept(a, b), m.firstOfOrder(from, a, b), yielded(st, e == st.event, b, to),
		} {
			if wrong != "" {
				return fmt.Sprintf("e%d: %s", e+1, wrong)
			}
		}
	}

	if st.claim != current && changedTables(from, to) {
		return fmt.Sprintf("e%d: a delivery that had lost its lease changed the tables", st.event+1)
	}

	return m.order(&to)
}

// once checks that the effects of an event are committed once, or that a plain handler completes it once.
func once(ev event) string {
	if ev.effects > 1 {
		return "its effects were committed twice"
	}

	if ev.effects+ev.completed > 1 {
		return "it was completed twice"
	}

	return ""
}

// counted checks that every delivery that a handler may have seen counts as an attempt, and that nothing else changes
// the attempts.
func counted(a event, st step, mine bool, b event) string {
	if !b.row.exists {
		return ""
	}

	want := a.row.attempts

	if mine && !a.row.same(b.row) {
		switch st.verb {
		case storesLeased, claims, claimsTooOften, claimsProcessed:
			want++
		case givesBack:
			want--
		case requeues:
			want = 0
		}
	}

	if b.row.attempts != want {
		return fmt.Sprintf("its attempts are %d, not %d", b.row.attempts, want)
	}

	if b.seen > b.row.attempts {
		return fmt.Sprintf("%d handlers saw it, and %d attempts were counted", b.seen, b.row.attempts)
	}

	return ""
}

// kept checks that an acked event is in the ledger and stays there, and that its outputs are published.
func kept(a, b event) string {
	switch {
	case b.acked && b.ledger == absent:
		return "it was acked before it was stored"
	case b.ledger < a.ledger:
		return "its ledger row went back"
	case b.ledger == unprocessed && !b.row.exists:
		return "its payload is gone"
	case b.effects > 0 && !b.row.exists && !b.inBroker && !b.published && !b.discarded:
		return "its outputs are lost"
	default:
		return ""
	}
}

// same compares rows without their numbers, which only express an order.
func (r row) same(other row) bool {
	r.seq = other.seq

	return r == other
}

func changedTables(from, to state) bool {
	for e := range from.events {
		if a, b := from.events[e], to.events[e]; !a.row.same(b.row) || a.ledger != b.ledger || a.effects != b.effects {
			return true
		}
	}

	return false
}

// firstOfOrder checks that an event is processed after those that were stored before it, except for dead letters. It may have been
// requeued itself. Strict order has neither exception.
func (m model) firstOfOrder(from state, a, b event) string {
	if !m.ordered || a.row.requeued && !m.strict || a.ledger == processed || b.ledger != processed || b.discarded {
		return ""
	}

	for e, other := range from.events {
		if other.ledger == unprocessed && other.row.seq < a.row.seq && (m.strict || !other.died) {
			return fmt.Sprintf("it was processed before e%d", e+1)
		}
	}

	return ""
}

// yielded checks that a message whose attempt has failed does not stay in front of a requeued message.
func yielded(st step, mine bool, b event, to state) string {
	if st.verb != fails || !mine || st.claim != current || !b.row.exists || b.row.due == never || b.row.requeued {
		return ""
	}

	for e, other := range to.events {
		if other.row.exists && other.row.requeued && !other.row.dead {
			return fmt.Sprintf("it stays in front of the requeued e%d", e+1)
		}
	}

	return ""
}

// order checks that exactly one of an ordering key's rows that are not dead is active. Without ordering keys, all rows
// must be.
func (m model) order(s *state) string {
	undead, active, leased := 0, 0, 0

	for _, ev := range s.events {
		if !ev.row.exists || ev.row.dead {
			continue
		}

		undead++

		if ev.row.due != never {
			active++
		}

		if ev.row.owner != 0 {
			leased++
		}
	}

	switch {
	case !m.ordered && active < undead:
		return "a row is neither dead nor due"
	case m.ordered && active > 1:
		return "two rows of one ordering key are active"
	case m.ordered && leased > 1:
		return "two rows of one ordering key are leased"
	case m.ordered && undead > 0 && active == 0 && !m.isBlocked(s):
		return "an ordering key has rows and none is active"
	default:
		return ""
	}
}

// completed reports whether each event is processed and its row deleted, or is a dead letter.
func (m model) completed(s state) bool {
	for e := range m.events {
		ev := s.events[e]
		if !ev.row.dead && (ev.ledger != processed || ev.row.exists) {
			return false
		}
	}

	return true
}
