package heartbeat

import (
	"slices"
)

// Run is a process that runs or ran a consumer.
type Run struct {
	Process

	State   ConsumerState
	Assumed bool // the process has not reported the consumer, but probably runs it; see [Process.runOf]
}

// runOf returns the state of a roster entry's consumer in the process, and whether the process runs that consumer.
//
// A heartbeat may lack a consumer that its process runs: without inbox.Plugin, the middleware learns a consumer's name
// only from its first message. Until all of its handlers have had a message, such a process is assumed to run the
// consumers that its program has run before, unless its subscriptions or the other processes show otherwise.
func (p Process) runOf(e entry, others []Process) (r Run, runs bool) {
	state, isReported := p.Consumers[e.Consumer]
	r = Run{Process: p, State: state}

	// A preset announces its subscription before the first message (package readiness). That announcement stands in
	// while the process knows nothing else about the consumer's subscription.
	announced, isAnnounced := p.Topics[e.Topic]

	subscriptionUnknown := state.Topic == "" && !state.Subscribed && state.Unready == ""
	if isAnnounced && subscriptionUnknown {
		r.State.Readiness = announced
		r.State.Topic = e.Topic
	}

	switch {
	case isReported:
		return r, true
	case !e.Middleware: // a process always reports the consumers of the inbox's subscribers
		return r, false
	case len(p.Handlers) > 0 && !e.unnamed: // inbox.Plugin has listed the handlers
		return r, slices.Contains(p.Handlers, e.Consumer)
	case p.ListsAll && !e.OnDemand: // the process's list of consumers is complete, and lacks this consumer
		return r, false
	case p.Program != e.Program:
		return r, false
	}

	// Assume that the process runs the consumer, unless it has announced only other topics, or has another role.
	maySubscribe := isAnnounced || e.Topic == "" || len(p.Topics) == 0
	showsOtherRole := func(other Process) bool { return p.hasOtherRoleThan(other, e.Consumer) }
	r.Assumed = maySubscribe && !slices.ContainsFunc(others, showsOtherRole)

	return r, r.Assumed
}

// hasOtherRoleThan reports whether p and other seem to be different roles of one program, so that p should not be
// assumed to run other's consumer. That is the case if all of the following hold:
//   - p started less than steadyAfter later than other;
//   - other still handled the consumer's messages after p's start;
//   - p has a consumer that other certainly lacks.
func (p Process) hasOtherRoleThan(other Process, consumer string) bool {
	listIsComplete := other.ListsAll && !other.OnDemand
	ranBeside := p.Started < other.Consumers[consumer].LastSuccess && between(other.Started, p.Started) < steadyAfter

	if !listIsComplete || !ranBeside {
		return false
	}

	for name := range p.Consumers {
		if !other.lists(name) {
			return true
		}
	}

	return false
}
