package heartbeat

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Snapshot has all documents as they were at one time.
type Snapshot struct {
	now       store.Time
	beats     []stored[Beat]
	histories []stored[history]
	entries   map[string]stored[entry] // the roster, by consumer
	marks     map[string]stored[Mark]  // the operators' marks, by consumer
}

// Now returns the time of the snapshot, on the database's clock.
func (s Snapshot) Now() time.Time { return s.now.Time() }

// Read reads all documents: the heartbeats, and the consumers' histories, roster entries and marks.
func Read(ctx context.Context, db *store.DB) (Snapshot, error) {
	return store.Query(ctx, db, func(tx *store.Tx) (Snapshot, error) { return readSnapshot(ctx, db, tx) })
}

// readSnapshot reads the documents in one statement, so that counts which move from a heartbeat to a history are seen
// exactly once.
func readSnapshot(ctx context.Context, db *store.DB, tx *store.Tx) (s Snapshot, err error) {
	rows, err := db.Upkeep.Notes(ctx, tx, rowPrefix)
	if err != nil {
		return s, err
	}

	s.beats = decode[Beat](rows, beatPrefix)
	s.histories = decode[history](rows, historyPrefix)
	s.entries = make(map[string]stored[entry])
	s.marks = make(map[string]stored[Mark])

	for _, e := range decode[entry](rows, entryPrefix) {
		if e.value.Consumer != "" {
			s.entries[e.value.Consumer] = e
		}
	}

	for _, m := range decode[Mark](rows, markPrefix) {
		s.marks[m.value.Consumer] = m
	}

	s.now, err = db.Upkeep.Clock(ctx, tx)

	return s, err
}

// Process is a heartbeat with the conclusions from it. inbox.Process documents them.
type Process struct {
	Beat

	Silence          time.Duration
	Silent, Replaced bool
}

// IsAlive reports whether the process writes heartbeats.
func (p Process) IsAlive() bool { return !p.Silent && !p.Stopped }

const (
	// A process that has missed this many heartbeats counts as silent.
	missedBeats = 4

	// Ended processes are listed for a limited time, and in a limited number.
	keepReplaced   = time.Hour
	keepUnreplaced = 24 * time.Hour
	maxEnded       = 50
)

// Processes returns the live processes, and then the processes that have ended lately, each with the latest start
// first.
func (s Snapshot) Processes() []Process {
	var alive, ended []Process

	for _, b := range s.beats {
		p := Process{Beat: b.value, Silence: max(between(b.value.At, s.now), 0)}
		p.Silent = !p.Stopped && p.Silence > missedBeats*p.Interval

		switch {
		case p.ID == "": // the document could not be decoded
		case p.IsAlive():
			alive = append(alive, p)
		default:
			ended = append(ended, p)
		}
	}

	for i, p := range ended {
		ended[i].Replaced = p.isReplacedBy(alive)
	}

	ended = slices.DeleteFunc(ended, Process.hasExpired)

	latestFirst := func(a, b Process) int { return cmp.Or(cmp.Compare(b.Started, a.Started), cmp.Compare(a.ID, b.ID)) }
	slices.SortFunc(alive, latestFirst)
	slices.SortFunc(ended, latestFirst)

	return append(alive, ended[:min(len(ended), maxEnded)]...)
}

// hasExpired reports whether an ended process is no longer listed. A process that has stopped in an orderly way expires
// as soon as it is replaced.
func (p Process) hasExpired() bool {
	if p.Silence > keepUnreplaced {
		return true
	}

	return p.Replaced && (p.Stopped || p.Silence > keepReplaced)
}

// isReplacedBy reports whether the live processes have taken over all of p's consumers. A consumer whose subscriptions
// had already ended in p needs no replacement. Without any live process, p is not replaced.
func (p Process) isReplacedBy(alive []Process) bool {
	for name, c := range p.Consumers {
		runsConsumer := func(other Process) bool {
			r, runs := other.runOf(p.entryOf(name), []Process{p})

			return runs && !r.State.Unsubscribed
		}

		if !c.Unsubscribed && !slices.ContainsFunc(alive, runsConsumer) {
			return false
		}
	}

	return len(alive) > 0
}

// Activity returns the last hour of each consumer, the minutes in which the backlog was measured, and the current
// minute.
func (s Snapshot) Activity() (consumers map[string]Series, sampled Series, now Minute) {
	consumers = make(map[string]Series)
	now = minuteOf(s.now)

	add := func(name string, series Series) {
		if sum := consumers[name].merge(series, now); len(sum) > 0 {
			consumers[name] = sum
		}
	}

	for _, h := range s.histories {
		add(h.value.Consumer, h.value.Series)
	}

	for _, b := range s.beats {
		for name, series := range b.value.Recent {
			add(name, series)
		}
	}

	sampled = consumers[sampledMinutes]
	delete(consumers, sampledMinutes)

	return consumers, sampled, now
}

// expiredRows returns the names of the rows that no reader uses any more.
func (s Snapshot) expiredRows() (names []string) {
	listed := make(map[string]bool)
	for _, p := range s.Processes() {
		listed[p.ID] = true
	}

	for _, b := range s.beats {
		if !listed[b.value.ID] {
			names = append(names, b.rows...)
		}
	}

	for _, h := range s.histories {
		// merge drops the minutes that are older than an hour.
		if len(h.value.Series.merge(nil, minuteOf(s.now))) == 0 {
			names = append(names, h.rows...)
		}
	}

	return append(names, s.retiredRows()...)
}
