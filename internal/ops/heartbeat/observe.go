package heartbeat

import (
	"crypto/rand"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// observe builds the next heartbeat from the tracker's present state. It compares the counters with the last committed
// heartbeat, so a heartbeat that could not be written loses no counts.
func (w *Writer) observe(now store.Time, stopped bool) Beat {
	isFirstCall := w.last.ID == ""
	if isFirstCall {
		w.last = describeProcess()
		w.last.Started = now - store.Time(time.Since(w.created).Microseconds())
	}

	next := w.last
	next.At = now
	// Readers multiply Interval by missedBeats to decide when the process is silent.
	next.Interval = w.db.Timing.Silence / missedBeats
	next.Stopped = stopped
	next.Consumers = make(map[string]ConsumerState)
	next.Recent = make(map[string]Series)
	next.Failing = nil
	next.OnDemand = w.tracker.OnDemand.Load()
	next.Topics = make(map[string]Readiness)

	handlers := w.tracker.handlers()
	listsAll := w.tracker.addQuietHandlers(handlers)
	next.ListsAll = listsAll && !w.tracker.awaitsFirstConsumer()
	next.Handlers = w.tracker.HandlerNames()

	if w.tracker.Publishing != nil {
		next.Publishing = w.tracker.Publishing()
	}

	for _, p := range w.announced() {
		topic := identity.Printable(p.Topic)
		next.Topics[topic] = readinessOf(p.Err(), w.last.readyUntil(w.last.Topics[topic]))
	}

	for consumer, counters := range w.tracker.all() {
		name := identity.Printable(consumer)
		if _, taken := next.Consumers[name]; taken || name == "" { // long names may be cut to the same text
			continue
		}

		_, handlerRuns := handlers[consumer]
		w.observeConsumer(&next, name, counters, handlerRuns)

		// If all routers have ended, no handler is left whose consumer could be missing.
		routersHaveEnded := counters.isHandler && len(handlers) == 0
		next.ListsAll = next.ListsAll || routersHaveEnded
	}

	return next
}

// observeConsumer adds a consumer to the next heartbeat: its state, its failing events and its recent counts.
func (w *Writer) observeConsumer(next *Beat, name string, counters *Consumer, handlerRuns bool) {
	previous := w.last.Consumers[name]

	state := counters.observe()
	increase := state.follow(previous, next.At)
	state.Readiness = readinessOf(counters.ready(handlerRuns), w.last.readyUntil(previous.Readiness))
	next.Consumers[name] = state

	next.Failing = mostUrgent(append(next.Failing, counters.Failures.observe(name)...), maxReported)

	minute := minuteOf(next.At)

	added := Series{}
	if increase != (Counts{}) {
		added[minute] = Point{Counts: increase}
	}

	if recent := w.last.Recent[name].merge(added, minute); len(recent) > 0 {
		next.Recent[name] = recent
	}
}

const libraryPath = "github.com/watermill-inbox/inbox"

// Program returns the path of this process's main package, or "".
func Program() string { return describeProcess().Program }

// describeProcess returns a heartbeat with a new random ID, and with the facts about this process that never change.
func describeProcess() Beat {
	host, _ := os.Hostname() // a process without a name is still worth reporting
	b := Beat{ID: strings.ToLower(rand.Text()), Host: identity.Printable(host), PID: os.Getpid()}

	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}

	b.Program = identity.Printable(info.Path)
	b.Version = info.Main.Version

	for _, module := range append(info.Deps, &info.Main) {
		if module.Path == libraryPath {
			b.Library = module.Version
		}
	}

	return b
}
