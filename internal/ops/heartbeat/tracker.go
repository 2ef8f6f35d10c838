// Package heartbeat tells operators which processes are alive, and how their consumers fare.
//
// Handlers only count in memory, in a [Tracker]. While Inbox.Run runs, a [Writer] stores the counts every few seconds
// in the process's own document, and once a minute moves them into one document per consumer, which covers the last
// hour. The process that leads the upkeep adds the backlog there, and deletes expired documents. [Read] returns all
// documents, and [Snapshot.Availability] says for which consumers some process is ready.
//
// Documents are rows of the upkeep table, so they need neither a migration nor new privileges. The consumers' documents
// are changed under the lock of one row. In memory, Tracker.mu guards additions to the tracker, Consumer.mu a
// consumer's running attempts, and Failures.mu its failing events.
package heartbeat

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// maxConsumers bounds a heartbeat, since WithConsumer may invent names. Further consumers share the name
// otherConsumers.
const (
	maxConsumers   = 256
	otherConsumers = "(other consumers)"
)

// Tracker counts the work of one inbox's consumers. It is safe for concurrent use, and its zero value is ready.
type Tracker struct {
	mu        sync.Mutex
	consumers atomic.Pointer[map[string]*Consumer] // copied on write, so readers need no lock

	// Unnamed counts the handlers under the middleware whose consumers may be missing, because they have had no
	// message.
	Unnamed atomic.Int64
	// arriving counts the handlers that are busy with their first message.
	arriving atomic.Int64
	// OnDemand reports that any message may bring a new consumer, as with WithConsumer or Pick.
	OnDemand atomic.Bool

	// Handlers returns the running handlers of the routers with inbox.Plugin, and whether each has had a message. It is
	// nil if handlers do not name the consumers. Excluded has the handlers of inbox.WithoutHandlers.
	Handlers func() map[string]bool
	Excluded []string
	// Publishing returns the events whose deliveries have been publishing for a while. It may be nil.
	Publishing func() []identity.Key
}

// Of returns a consumer's counters, and adds the consumer if it is new.
func (t *Tracker) Of(consumer string) *Consumer {
	known := t.all()
	if c := known[consumer]; c != nil {
		return c
	}

	if c := known[otherConsumers]; c != nil { // the tracker is full
		return c
	}

	return t.add(consumer)
}

// Has reports whether this process has subscribed a consumer, or has received a message for it.
func (t *Tracker) Has(consumer string) bool { return t.all()[consumer] != nil }

func (t *Tracker) all() map[string]*Consumer {
	if known := t.consumers.Load(); known != nil {
		return *known
	}

	return nil
}

func (t *Tracker) add(consumer string) *Consumer {
	t.mu.Lock()
	defer t.mu.Unlock()

	known := t.all()
	if known[consumer] == nil && len(known) >= maxConsumers {
		consumer = otherConsumers
	}

	if known[consumer] != nil {
		return known[consumer]
	}

	_, isHandler := t.handlers()[consumer]
	grown := map[string]*Consumer{consumer: {isHandler: isHandler}}
	maps.Copy(grown, known)
	t.consumers.Store(&grown)

	return grown[consumer]
}
