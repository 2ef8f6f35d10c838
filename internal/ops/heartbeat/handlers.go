package heartbeat

import (
	"slices"
	"sync"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// AddHandler counts a handler under the middleware, whose consumer gets its name from a message. The middleware calls
// noteMessage before each message, and noteReturn after it.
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

// addQuietHandlers adds a consumer for each quiet handler, which is a handler that has had no message yet. It reports
// whether the list of consumers is complete now.
//
// A router does not tell which handlers have the middleware. So consumers are added only if the middleware wraps at
// least as many quiet handlers as the routers have, and each subscriber of the inbox has its handler's name.
func (t *Tracker) addQuietHandlers(handlers map[string]bool) (listsAll bool) {
	var quiet []string

	for name, hasHadMessage := range handlers {
		if !hasHadMessage {
			quiet = append(quiet, name)
		}
	}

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
