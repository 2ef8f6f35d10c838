package combinations_test

import (
	"slices"

	"github.com/watermill-inbox/inbox"
)

// maxAttempts is low, so that events soon become dead letters. Pauses and delays last an hour, so only Requeue ends them.
const maxAttempts = 2

// wiring is how a service uses the inbox.
type wiring struct {
	mode       mode
	middleware bool // otherwise only InTx
	batching   bool // WithBatching and a Batch handler
}

type mode string

const (
	storeFirst     mode = "store first"
	storeOrdered   mode = "ordered"
	storeOnFailure mode = "store on failure"
)

// action is how a handler ends.
type action string

const (
	succeed    action = "succeed"
	fail       action = "fail"
	panics     action = "panic"
	reject     action = "Reject"
	retryAfter action = "RetryAfter"
	skip       action = "ErrSkip"
)

// script is the behaviour of the handler for one event. It only changes while the service is idle.
type script struct {
	action action
	early  bool // the action comes before the transactional part
	once   bool // the handler first calls a provider through Once
}

// observation is everything that the test compares about an event.
type observation struct {
	State    inbox.State // "": not on record
	Attempts int
	Rejected bool
	Payload  string // as stored

	Effects, ProviderCalls, Duplicates int
}

// event is the model of one event.
type event struct {
	script
	want observation

	id, orderingKey string
	seq             int  // in the order of storing
	queued          bool // stored, and neither finished nor dead
	paused          bool // by a backoff, RetryAfter or a delay
	hasFailed       bool
	requeued        bool // it was a dead letter, and goes first
	stepKept        bool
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
}

func (m *model) deliver(e *event, d delivery) {
	direct := m.mode == storeOnFailure && !d.delayed && !d.redelivered

	if e.want.State != "" {
		e.want.Duplicates += d.copies

		return
	}

	if leasedByOnce := e.once && !m.middleware; direct && e.action == skip && !leasedByOnce {
		e.callProvider() // and nothing is recorded

		return
	}

	m.seq++
	e.want.Duplicates += d.copies - 1
	e.seq, e.queued, e.paused, e.want.Payload = m.seq, true, d.delayed, payloadOf(e.id)
}

// requeue reports whether Requeue finds the event.
func (m *model) requeue(e *event) bool {
	switch {
	case e.want.State == inbox.StateDead:
		e.queued, e.requeued, e.want.Attempts, e.want.Rejected = true, true, 0, false
	case e.queued && e.paused && (e.hasFailed || m.hasTurn(e)):
		e.paused = false
	default:
		return false
	}

	return true
}

// discard reports whether Discard finds the event.
func (e *event) discard() bool {
	dead := e.want.State == inbox.StateDead
	if dead {
		e.finish(inbox.StateProcessed)
	}

	return dead
}

func (e *event) forget() {
	e.finish("")
	e.stepKept = false
}

func (m *model) hasTurn(e *event) bool {
	return m.mode != storeOrdered || !slices.ContainsFunc(m.events, func(other *event) bool {
		before := other.requeued && !e.requeued || other.requeued == e.requeued && other.seq < e.seq

		return other.queued && other.orderingKey == e.orderingKey && before
	})
}

// settle attempts events until none is due.
func (m *model) settle() {
	isDue := func(e *event) bool { return e.queued && !e.paused && m.hasTurn(e) }

	for i := slices.IndexFunc(m.events, isDue); i >= 0; i = slices.IndexFunc(m.events, isDue) {
		m.events[i].attempt()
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

func (e *event) attempt() {
	e.callProvider()

	switch e.action {
	case succeed:
		e.want.Effects++
		e.finish(inbox.StateProcessed)
	case skip:
		e.finish(inbox.StateProcessed)
	case retryAfter:
		e.paused, e.hasFailed = true, true
	case fail, panics, reject:
		e.want.Attempts++
		e.paused, e.hasFailed = true, true

		if e.action == reject || e.want.Attempts == maxAttempts {
			e.queued, e.paused, e.want.State, e.want.Rejected = false, false, inbox.StateDead, e.action == reject
		}
	}
}

func (e *event) callProvider() {
	if e.once && !e.stepKept {
		e.stepKept = true
		e.want.ProviderCalls++
	}
}

func (e *event) finish(state inbox.State) {
	e.queued, e.paused, e.hasFailed, e.requeued = false, false, false, false
	e.want.State, e.want.Attempts, e.want.Rejected, e.want.Payload = state, 0, false, ""
}
