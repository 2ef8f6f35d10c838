package heartbeat

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/readiness"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Availability says whether some process is ready for a consumer.
type Availability struct {
	Ready int // the number of such processes
	Mark  Mark
	// Unnamed reports a placeholder for a program's handlers under the middleware, none of which has reported a message yet.
	Unnamed bool
	// Middleware reports that the consumer has last run under the middleware alone.
	Middleware bool

	Problem Problem // empty if the consumer is available
	Cause   string
	Since   store.Time
}

// Problem is why no process works for a consumer. The values are those of inbox.HealthState.
type Problem string

// The problems.
const (
	Down       Problem = "down"
	Unready    Problem = "unready"
	Restarting Problem = "restarting"
)

const (
	// steadyAfter is the age at which a process without a success has shown that no waiting message kills it. Brokers redeliver
	// the message of a dead process within a minute.
	steadyAfter = 2 * time.Minute
	// minRestarts is the number of short-lived processes in a row that make a restart loop.
	minRestarts = 3
)

// Availability judges the consumers on the roster, and those that current processes report.
func (s Snapshot) Availability() map[string]Availability {
	processes := s.Processes()
	consumers := make(map[string]entry)

	// A consumer of an earlier version has no entry. It counts until its program runs without it, or stops in an orderly way.
	for _, p := range slices.Backward(processes) {
		if p.isCurrentAmong(processes) {
			for name := range p.Consumers {
				consumers[name] = p.entryOf(name)
			}
		}
	}

	for name, e := range s.entries {
		consumers[name] = e.value
	}

	addUnnamed(consumers, processes)

	all := make(map[string]Availability, len(consumers))

	for name, e := range consumers {
		a := judge(e, processes)
		a.Mark, a.Unnamed, a.Middleware = s.markOf(e), e.unnamed, e.Middleware
		all[name] = a
	}

	return all
}

// isCurrentAmong reports whether the process is alive, or is the last of its program and has not stopped in an orderly way.
func (p Process) isCurrentAmong(processes []Process) bool {
	return p.IsAlive() || p.Silent && !slices.ContainsFunc(processes, func(other Process) bool { return other.Program == p.Program && other.At > p.At })
}

// addUnnamed adds a placeholder for each program that has handlers, but no known consumer. Otherwise nothing would report a program
// whose very first message hangs or kills it.
func addUnnamed(consumers map[string]entry, processes []Process) {
	named := make(map[string]bool)
	for _, e := range consumers {
		named[e.Program] = true
	}

	for _, p := range processes {
		if named[p.Program] || p.ListsAll || !p.isCurrentAmong(processes) {
			continue
		}

		e := entry{Consumer: "(" + path.Base(p.Program) + ")", Program: p.Program, Middleware: true, Started: p.Started, Steady: p.Started, unnamed: true}

		for _, earlier := range processes {
			if earlier.Program == p.Program {
				e.Steady = min(e.Steady, earlier.Started)
			}
		}

		consumers[e.Consumer], named[p.Program] = e, true
	}
}

// run is a process that runs or ran a consumer.
type run struct {
	Process

	state ConsumerState
}

func judge(e entry, processes []Process) (a Availability) {
	var runs []run

	for _, p := range processes {
		if state, ok := p.stateOf(e); ok {
			runs = append(runs, run{p, state})
		}
	}

	lastReady := e.Steady

	for _, r := range runs {
		if lastReady = max(lastReady, r.readyUntil(r.state.Readiness)); r.IsAlive() && r.state.NotReady() == "" {
			a.Ready++
		}
	}

	if restarts, since := findRestartLoop(e, runs); restarts > 0 {
		return Availability{Problem: Restarting, Since: since, Cause: fmt.Sprintf(
			"%d processes in a row have ended soon after their start, and reported no success; unless that was intended, a message may kill them", restarts)}
	}

	switch {
	case a.Ready > 0:
		return a
	case len(runs) > 0 && runs[0].IsAlive(): // live processes come first
		return Availability{Problem: Unready, Since: lastReady, Cause: fmt.Sprintf("%s cannot receive its messages: %s", runs[0].Name(), runs[0].state.NotReady())}
	default:
		return Availability{Problem: Down, Since: lastReady, Cause: "no process runs it" + describeLast(runs)}
	}
}

// findRestartLoop returns the number of processes that have fallen silent since a process was last steady, and that time. It
// returns 0 if they are few, or if a live process has long outlived them.
func findRestartLoop(e entry, runs []run) (restarts int, since store.Time) {
	since = e.Steady

	for _, r := range runs {
		if r.isSteady(r.state) {
			since = max(since, r.readyUntil(r.state.Readiness))
		}
	}

	var longestLife time.Duration

	for _, r := range runs {
		if r.Silent && r.At >= since && !r.isSteady(r.state) {
			restarts, longestLife = restarts+1, max(longestLife, r.age()+r.Interval)
		}
	}

	survives := func(r run) bool { return r.IsAlive() && (r.isSteady(r.state) || r.age() > 2*longestLife) }
	if restarts < minRestarts || slices.ContainsFunc(runs, survives) {
		return 0, 0
	}

	return restarts, since
}

func describeLast(ended []run) string {
	if len(ended) == 0 {
		return ""
	}

	last := slices.MaxFunc(ended, func(a, b run) int { return cmp.Compare(a.At, b.At) })
	if last.Stopped {
		return "; " + last.Name() + " has stopped"
	}

	return "; " + last.Name() + " has exited, is frozen, or cannot write to the database"
}

// stateOf returns the consumer's state in the process, and whether the process runs the consumer. Without inbox.Plugin, the
// middleware learns a consumer's name from its first message. Until all of its handlers have had a message, such a process is assumed
// to run the consumers that its program has run before, unless its subscriptions show otherwise.
func (b Beat) stateOf(e entry) (state ConsumerState, runs bool) {
	state, runs = b.Consumers[e.Consumer]

	announced, isAnnounced := b.Topics[e.Topic]
	if isAnnounced && state.Topic == "" && !state.Subscribed && state.Unready == "" { // no message has shown its subscription
		state.Readiness = announced
	}

	switch {
	case runs || !e.Middleware:
		return state, runs
	case len(b.Handlers) > 0:
		return state, slices.Contains(b.Handlers, e.Consumer)
	case b.ListsAll && !e.OnDemand || b.Program != e.Program:
		return state, false
	default:
		return state, isAnnounced || e.Topic == "" || len(b.Topics) == 0
	}
}

// NotReady returns why the process cannot receive the consumer's messages, or "".
func (s ConsumerState) NotReady() string {
	if s.Unready == "" && s.Unsubscribed { // from an earlier version
		return readiness.ErrEnded.Error()
	}

	return s.Unready
}

// readyUntil returns the time of the process's last heartbeat at which a subscription was ready, or 0.
func (b Beat) readyUntil(r Readiness) store.Time {
	if r.Unready == "" {
		return b.At
	}

	return r.LastReady
}

// isSteady reports whether the process has shown that it can run a consumer.
func (b Beat) isSteady(c ConsumerState) bool { return c.Succeeded > 0 || b.age() >= steadyAfter }

func (b Beat) age() time.Duration { return between(b.Started, b.At) }

// Name describes the process for people.
func (b Beat) Name() string { return Name(b.PID, b.Host) }

// Name describes a process for people.
func Name(pid int, host string) string {
	return fmt.Sprintf("process %d on %s", pid, cmp.Or(host, "an unknown host"))
}
