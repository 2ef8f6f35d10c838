package heartbeat

import (
	"slices"
	"sync"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// The middleware learns a consumer's name only from a message. A handler that has had no message yet is called quiet,
// and its consumer would be missing from the heartbeat. This file fills that gap from two sources: the number of
// handlers that the middleware wraps, and the handlers' names, which inbox.Plugin gets from the routers.

// AddHandler counts a handler that the middleware wraps. The middleware calls noteMessage before each message, and
// noteReturn after it. Only the first call of each function has an effect, so a handler goes through three phases:
//
//  1. It is quiet, and t.Unnamed counts it.
//  2. From the first noteMessage on, it is busy with its first message, and t.arriving counts it instead.
//  3. From the first noteReturn on, neither counter includes it.
func (t *Tracker) AddHandler() (noteMessage, noteReturn func()) {
	t.Unnamed.Add(1)

	noteMessage = sync.OnceFunc(func() {
		t.arriving.Add(1)
		t.Unnamed.Add(-1)
	})

	return noteMessage, sync.OnceFunc(func() { t.arriving.Add(-1) })
}

// awaitsFirstConsumer reports that a first message has arrived, but has not named a consumer yet. If that message hangs
// or kills the process, the last heartbeat must not say that the process has no consumer.
func (t *Tracker) awaitsFirstConsumer() bool { return t.arriving.Load() > 0 && len(t.all()) == 0 }

// handlers returns the result of [Tracker].Handlers, or nil.
func (t *Tracker) handlers() map[string]bool {
	if t.Handlers == nil {
		return nil
	}

	return t.Handlers()
}

// HandlerNames returns the sorted printable names of the running handlers, without the handlers of
// inbox.WithoutHandlers.
func (t *Tracker) HandlerNames() (names []string) {
	for name := range t.handlers() {
		if !slices.Contains(t.Excluded, name) {
			names = append(names, identity.Printable(name))
		}
	}

	slices.Sort(names)

	return names
}

// addQuietHandlers adds a consumer for each quiet handler, and reports whether the list of consumers is complete now.
// handlers says for each of the routers' handlers whether it has had a message.
//
// The tracker is not told which handlers have the middleware, so addQuietHandlers compares numbers. If the routers have
// three quiet handlers and the middleware wraps only two, some handler has no inbox, and no consumer is added. Nor is a
// consumer added if a subscriber of the inbox has a name that no handler has.
func (t *Tracker) addQuietHandlers(handlers map[string]bool) (listsAll bool) {
	var quiet []string

	for name, hasHadMessage := range handlers {
		if !hasHadMessage {
			quiet = append(quiet, name)
		}
	}

	// If no consumer can be added, the list is complete only if the middleware wraps no quiet handler.
	quietWithMiddleware := int(t.Unnamed.Load())
	if len(quiet) == 0 || quietWithMiddleware < len(quiet) {
		return quietWithMiddleware == 0
	}

	for name, c := range t.all() {
		if _, isHandler := handlers[name]; !isHandler && c.observe().Subscribed {
			return false
		}
	}

	for _, name := range quiet {
		if !slices.Contains(t.Excluded, name) {
			t.Of(name) // adds the consumer
		}
	}

	// If the middleware wraps more quiet handlers than the routers have listed, some names are still unknown.
	return quietWithMiddleware == len(quiet)
}

// IsRun reports whether a live process is known to run the consumer with this printable name.
func IsRun(processes []Process, consumer string) bool {
	return slices.ContainsFunc(processes, func(p Process) bool { return p.IsAlive() && p.lists(consumer) })
}

func (b Beat) lists(consumer string) bool {
	_, listed := b.Consumers[consumer]

	return listed || slices.Contains(b.Handlers, consumer)
}
