package leasemodel

import "fmt"

// directModel is WithStoreOnFailure with an ordering key: two processes handle the events of one key straight from the broker.
// After a rebalance both may be reading, each in the broker's order. Stored rows follow the protocol that [model] checks, so
// here they are simply a queue.
type directModel struct {
	directRules

	strict    bool
	incidents uint8 // rebalances and crashes
}

// directRules removes rules from the protocol. The zero value removes none.
type directRules struct {
	claimUntested  bool // a claim ignores the stored rows of its key
	testEarly      bool // the key is tested when a message arrives, before its predecessor is committed or stored
	nextAtFailure  bool // the next message has its turn before a failed message is stored
	blockUntested  bool // the test ignores a dead letter that blocks the key
	leaveEarly     bool // a row leaves the table before its effect is committed
	pauseDropsKeys bool // a paused consumer stores messages without their key
}

type directState struct {
	events  [events]directEvent
	readers [workers]reader
	offset  uint8 // the first event that the broker has no ack for
	nextSeq uint8
	left    uint8
}

type directEvent struct {
	ledger  ledger
	seq     uint8 // of its row; 0: it has none
	keyless bool
	dead    bool
	died    bool
	effects uint8
}

// reader is a process that receives the events in order.
type reader struct {
	phase    readerPhase
	event    uint8
	nextFree bool  // only in a mutation: the key was free when the next message arrived
	unstored uint8 // only in a mutation: event+1 of a failed message that is yet to be stored
}

type readerPhase uint8

const (
	unassigned readerPhase = iota
	hasTurn
	foundFree // the test precedes the INSERT, which may wait for another process
	claiming  // the transaction has the ledger row, and the handler runs
	storing
	acking
)

type directStep string

func (s directStep) String() string { return string(s) }

type directEmit func(directStep, directState)

func (s directState) String() string { return fmt.Sprintf("%+v", s.events) }

func (m directModel) initial() directState {
	s := directState{left: m.incidents, nextSeq: 1}
	s.readers[0].phase = hasTurn

	return s
}

func (m directModel) next(s directState, out func(directStep, directState)) {
	do := directEmit(out)

	for r := range uint8(workers) {
		m.read(s, r, do)
		m.reassign(s, r, do)
	}

	for e := range uint8(events) {
		m.dispatchStored(s, e, do)
	}
}

func (do directEmit) by(r uint8, verb string, e uint8, to directState) {
	do(directStep(fmt.Sprintf("%s %s e%d", name(r+1), verb, e+1)), to)
}

// reassign starts a process at the broker's offset, after a rebalance or a crash. The other process may go on.
func (m directModel) reassign(s directState, r uint8, do directEmit) {
	if s.left > 0 && s.offset < events {
		s.left--
		s.readers[r] = reader{phase: hasTurn, event: s.offset}
		do.by(r, "starts at", s.offset, s)
	}
}

func (m directModel) isHeld(s *directState) bool {
	for _, ev := range s.events {
		if ev.seq != 0 && !ev.keyless && (!ev.dead || m.strict && !m.blockUntested) {
			return true
		}
	}

	return false
}

// isClaimed reports whether an open transaction has inserted the ledger row of e.
func (s *directState) isClaimed(e uint8) bool {
	for _, r := range s.readers {
		if r.phase == claiming && r.event == e {
			return true
		}
	}

	return false
}

func (s *directState) store(e uint8, keyless bool) {
	if ev := &s.events[e]; ev.ledger == absent {
		ev.ledger, ev.seq, ev.keyless = unprocessed, s.nextSeq, keyless
		s.nextSeq++
	}
}

// read has the steps of a process with its current message.
func (m directModel) read(s directState, r uint8, do directEmit) {
	at := s.readers[r]
	move := func(s directState, verb string, to readerPhase) {
		s.readers[r].phase = to
		do.by(r, verb, at.event, s)
	}

	if late := s; at.unstored != 0 && !s.isClaimed(at.unstored-1) {
		late.store(at.unstored-1, false)
		late.readers[r].unstored = 0
		do.by(r, "stores", at.unstored-1, late)
	}

	switch at.phase {
	case unassigned:
	case hasTurn:
		if paused := s; !s.isClaimed(at.event) {
			paused.store(at.event, m.pauseDropsKeys)
			move(paused, "is paused and stores", acking)
		}

		if m.isHeld(&s) && !m.claimUntested && !at.nextFree {
			move(s, "finds the key held for", storing)
		} else {
			s.readers[r].nextFree = m.testEarly
			move(s, "finds the key free for", foundFree)
		}
	case foundFree:
		switch {
		case s.isClaimed(at.event):
		case s.events[at.event].ledger == absent:
			move(s, "claims", claiming)
		default:
			move(s, "has a duplicate of", acking)
		}
	case claiming:
		failed := s
		if m.nextAtFailure && at.unstored == 0 {
			failed.readers[r].unstored = at.event + 1
			move(failed, "fails and goes on after", acking)
		}

		move(s, "fails", storing)

		s.events[at.event].ledger = processed
		s.events[at.event].effects++
		move(s, "commits", acking)
	case storing:
		if !s.isClaimed(at.event) {
			s.store(at.event, false)
			move(s, "stores", acking)
		}
	case acking:
		s.offset = max(s.offset, at.event+1)

		if s.readers[r].event++; s.readers[r].event < events {
			move(s, "acks", hasTurn)
		} else {
			move(s, "acks", unassigned)
		}
	}
}

// isActive reports whether the row of e is the first of its key, and no dead letter blocks it.
func (m directModel) isActive(s *directState, e uint8) bool {
	for _, other := range s.events {
		if other.seq != 0 && (other.dead && m.strict || !other.dead && other.seq < s.events[e].seq) {
			return false
		}
	}

	return true
}

// dispatchStored has the steps of the workers and the operator with a stored row. A failed attempt changes nothing here.
func (m directModel) dispatchStored(s directState, e uint8, do directEmit) {
	ev := &s.events[e]
	step := func(verb string, to directState) { do(directStep(fmt.Sprintf("%s e%d", verb, e+1)), to) }

	switch {
	case ev.seq == 0 && ev.ledger == unprocessed: // only in a mutation
		ev.ledger, ev.effects = processed, ev.effects+1
		step("a worker commits", s)
	case ev.seq == 0:
	case ev.dead:
		ev.dead = false
		step("the operator requeues", s)
	case !m.isActive(&s, e):
	case ev.ledger == processed, m.leaveEarly:
		ev.seq = 0
		step("a worker deletes the row of", s)
	default:
		buried := s
		buried.events[e].dead, buried.events[e].died = true, true
		step("a worker makes a dead letter of", buried)

		ev.ledger, ev.effects = processed, ev.effects+1
		step("a worker commits", s)
	}
}

// check returns which property a step violates: effects are committed once, and in the broker's order. Without strict order, a dead
// letter may be overtaken.
func (m directModel) check(from directState, _ directStep, to directState) string {
	for e, ev := range to.events {
		if ev.effects > 1 {
			return fmt.Sprintf("e%d: its effects were committed twice", e+1)
		}

		for earlier, other := range to.events[:e] {
			if ev.effects > from.events[e].effects && other.effects == 0 && (m.strict || !other.died) {
				return fmt.Sprintf("e%d: it was processed before e%d", e+1, earlier+1)
			}
		}
	}

	return ""
}

// drained reports whether all events are acked and processed, and the key is free.
func (directModel) drained(s directState) bool {
	for _, ev := range s.events {
		if ev.effects != 1 || ev.seq != 0 {
			return false
		}
	}

	return s.offset == events
}
