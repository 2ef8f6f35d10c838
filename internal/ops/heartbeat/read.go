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
	lastPass  store.Time // of the upkeep, in a process of any version
	beats     []stored[Beat]
	histories []stored[history]
}

// Read reads all documents.
func Read(ctx context.Context, db *store.DB) (s Snapshot, err error) {
	err = db.Read(ctx, func(tx *store.Tx) error {
		s, err = readSnapshot(ctx, db, tx)

		return err
	})

	return s, err
}

// readSnapshot reads the documents in one statement, so that counts which move between them are seen once.
func readSnapshot(ctx context.Context, db *store.DB, tx *store.Tx) (s Snapshot, err error) {
	rows, err := db.Upkeep.Notes(ctx, tx, rowPrefix)
	if err != nil {
		return s, err
	}

	s.beats, s.histories = decode[Beat](rows, beatPrefix), decode[history](rows, historyPrefix)

	duties, err := db.Upkeep.Duties(ctx, tx)
	if err != nil {
		return s, err
	}

	for _, d := range duties {
		s.lastPass = max(s.lastPass, d.Succeeded)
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
	// missedBeats makes a process silent.
	missedBeats = 4
	// longestRollout is how long before the end of a process its successor may have started.
	longestRollout = 10 * time.Minute

	// Ended processes are listed for a limited time, and in a limited number.
	keepReplaced   = time.Hour
	keepUnreplaced = 24 * time.Hour
	maxEnded       = 50
)

// Processes returns the live processes, and then the processes that have ended lately, each with the latest start first.
func (s Snapshot) Processes() []Process {
	var alive, ended []Process

	for _, b := range s.beats {
		p := Process{Beat: b.value, Silence: max(between(b.value.At, s.now), 0)}
		p.Silent = !p.Stopped && p.Silence > missedBeats*p.Interval

		switch {
		case p.ID == "":
		case p.IsAlive():
			alive = append(alive, p)
		default:
			ended = append(ended, p)
		}
	}

	for i, p := range ended {
		ended[i].Replaced = p.isReplacedBy(alive) || len(alive) == 0 && between(p.At, s.lastPass) > time.Minute // by a version without heartbeats
	}

	ended = slices.DeleteFunc(ended, func(p Process) bool {
		return p.Silence > keepUnreplaced || p.Replaced && (p.Stopped || p.Silence > keepReplaced) || p.isSupersededIn(ended)
	})

	latestFirst := func(a, b Process) int { return cmp.Or(cmp.Compare(b.Started, a.Started), cmp.Compare(a.ID, b.ID)) }
	slices.SortFunc(alive, latestFirst)
	slices.SortFunc(ended, latestFirst)

	return append(alive, ended[:min(len(ended), maxEnded)]...)
}

// isReplacedBy reports whether other processes do the work of p: they have all of its consumers, or one of them is its successor.
func (p Process) isReplacedBy(others []Process) bool {
	if slices.ContainsFunc(others, func(other Process) bool { return other.succeeds(p) }) {
		return true
	}

	for name, c := range p.Consumers {
		if !c.Unsubscribed && !slices.ContainsFunc(others, func(other Process) bool { return other.runs(name) }) {
			return false
		}
	}

	return len(others) > 0
}

// isSupersededIn reports whether a process that had replaced p has since stopped in an orderly way. The service was then shut
// down on purpose.
func (p Process) isSupersededIn(ended []Process) bool {
	return slices.ContainsFunc(ended, func(other Process) bool { return other.Stopped && other.At > p.At && p.isReplacedBy([]Process{other}) })
}

// succeeds reports whether p is a restart or the next deployment of an earlier process. Its consumers may differ: a deployment
// can remove a consumer, and a process learns of a consumer of the middleware only from its first message.
func (p Process) succeeds(earlier Process) bool {
	if p.Program != earlier.Program || p.Started <= earlier.Started || between(p.Started, earlier.At) > longestRollout {
		return false
	}

	hadSubscriptions := false

	for name, c := range earlier.Consumers {
		if _, shared := p.Consumers[name]; shared {
			return true
		}

		hadSubscriptions = hadSubscriptions || c.Subscribed
	}

	// Otherwise p is the same program in another role.
	return !hadSubscriptions && (len(p.Consumers) == 0 || p.Started >= earlier.At)
}

func (p Process) runs(consumer string) bool {
	c, ok := p.Consumers[consumer]

	return ok && !c.Unsubscribed
}

// Activity returns the last hour of each consumer, the minutes in which the backlog was measured, and the current minute.
func (s Snapshot) Activity() (consumers map[string]Series, sampled Series, now Minute) {
	consumers, now = make(map[string]Series), minuteOf(s.now)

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
		if len(h.value.Series.merge(nil, minuteOf(s.now))) == 0 {
			names = append(names, h.rows...)
		}
	}

	return names
}
