package heartbeat

import (
	"context"
	"crypto/rand"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/readiness"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Writer stores the heartbeat of one inbox. It is safe for concurrent use.
type Writer struct {
	db      *store.DB
	tracker *Tracker
	created time.Time

	turn chan struct{} // holds a value while a call of Run writes
	last Beat          // the last committed heartbeat; guarded by turn

	rostered map[string]store.Time // when this process last wrote each roster entry; guarded by turn
}

// NewWriter returns a writer without connecting.
func NewWriter(db *store.DB, t *Tracker) *Writer {
	return &Writer{
		db:       db,
		tracker:  t,
		created:  time.Now(),
		turn:     make(chan struct{}, 1),
		rostered: make(map[string]store.Time),
	}
}

// limits keep a frozen process from holding up the others.
var limits = store.Limits{Lock: time.Second}

// Run writes heartbeats until ctx ends, and then records that the process has stopped. Concurrent calls take turns.
func (w *Writer) Run(ctx context.Context) {
	select {
	case w.turn <- struct{}{}:
		defer func() { <-w.turn }()
	case <-ctx.Done():
		return
	}

	tidied := false

	for ctx.Err() == nil {
		if !w.db.Outages.IsUnavailable() {
			w.askSubscribers(ctx)
			written := w.beat(ctx, false)

			// Every process deletes expired documents once, because in a crash loop no process lives long enough to
			// lead the upkeep.
			if written && !tidied {
				tidied = true

				w.deleteExpired(ctx)
			}
		}

		store.Sleep(ctx, w.db.Timing.Heartbeat)
	}

	hasWrittenBeat := w.last.At != 0
	if hasWrittenBeat && !w.db.Outages.IsUnavailable() {
		stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.db.Timing.Resign)
		defer cancel()

		w.beat(stopping, true)
	}
}

// askSubscribers refreshes the subscriptions' readiness, which later heartbeats report. A check may reach the broker,
// so most heartbeats reuse the previous answer.
func (w *Writer) askSubscribers(ctx context.Context) {
	const beatsPerQuestion = 3

	probes := w.announced()
	for _, c := range w.tracker.all() {
		probes = append(probes, c.probes()...)
	}

	for _, p := range probes {
		p.Refresh(ctx, beatsPerQuestion*w.db.Timing.Heartbeat, w.db.Timing.ProbeTimeout)
	}
}

// announced returns the subscriptions that may belong to handlers whose consumers are not known yet.
func (w *Writer) announced() []*readiness.Probe {
	if w.tracker.Unnamed.Load() == 0 && !w.tracker.OnDemand.Load() {
		return nil
	}

	return readiness.Announced()
}

// beat writes one heartbeat, and reports success. After a failure, the counts go into the next heartbeat.
func (w *Writer) beat(ctx context.Context, stopped bool) bool {
	ctx, cancel := context.WithTimeout(ctx, w.db.Timing.ProbeTimeout)
	defer cancel()

	err := w.write(ctx, stopped, true)
	if w.db.Engine.ClassifyError(err) == store.Locked {
		// Another process's lock must not make this process look dead, so write only the heartbeat, which needs no
		// shared lock.
		err = w.write(ctx, stopped, false)
	}

	w.logFailure(ctx, "Inbox could not write its heartbeat", err)

	return err == nil
}

// logFailure logs only at debug level. The upkeep's lease is in the same table, so the upkeep meets the same failure
// and reports it.
func (w *Writer) logFailure(ctx context.Context, text string, err error) {
	if err != nil && ctx.Err() == nil {
		w.db.Settings.Logger.Debug(text, watermill.LogFields{"err": err.Error()})
	}
}

// write stores the next heartbeat. If mayLock is set, it also updates the histories and the roster when they are due,
// which needs the lock that all processes share.
func (w *Writer) write(ctx context.Context, stopped, mayLock bool) error {
	var (
		next     Beat
		rostered []string
	)

	err := w.db.Autocommit(ctx, limits.Lock, func(ctx context.Context, tx *store.Tx) error {
		now, err := w.db.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		next = w.observe(now, stopped)

		if err := w.endInterruptedStreaks(ctx, tx, next); err != nil {
			return err
		}

		var rows []store.Note

		if mayLock && len(next.Recent) > 0 && (stopped || hasEndedMinute(next.Recent, minuteOf(now))) {
			rows, err = addToHistories(ctx, w.db, tx, next.Recent, minuteOf(now))
			if err != nil {
				return err
			}

			next.Recent = nil
		}

		if due := w.dueForRoster(next); mayLock && len(due) > 0 {
			entries, err := addToRoster(ctx, w.db, tx, next, due)
			if err != nil {
				return err
			}

			rows = append(rows, entries...)
			rostered = due
		}

		return writeRows(ctx, w.db, tx, append(rows, encode(beatPrefix+next.ID, next)...))
	})
	if err != nil {
		return err
	}

	w.last = next

	for _, consumer := range rostered {
		w.rostered[consumer] = next.At
	}

	return nil
}

// observe returns the heartbeat that follows the last committed heartbeat.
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

		state := counters.observe()
		counts := state.follow(w.last.Consumers[name], now)

		added := Series{}
		if counts != (Counts{}) {
			added[minuteOf(now)] = Point{Counts: counts}
		}

		_, handlerRuns := handlers[consumer]
		state.Readiness = readinessOf(counters.ready(handlerRuns), w.last.readyUntil(w.last.Consumers[name].Readiness))
		next.Consumers[name] = state
		routersHaveEnded := counters.isHandler && len(handlers) == 0
		next.ListsAll = next.ListsAll || routersHaveEnded
		next.Failing = mostUrgent(append(next.Failing, counters.Failures.observe(name)...), maxReported)

		if recent := w.last.Recent[name].merge(added, minuteOf(now)); len(recent) > 0 {
			next.Recent[name] = recent
		}
	}

	return next
}

const libraryPath = "github.com/watermill-inbox/inbox"

// Program returns the path of this process's main package, or "".
func Program() string { return describeProcess().Program }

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

// Lead measures the backlog and deletes expired documents once a minute, until ctx ends. One process at a time should
// call it. backlog returns the number of unfinished messages by printable consumer.
func (w *Writer) Lead(ctx context.Context, backlog func(ctx context.Context) (map[string]int64, error)) {
	for ctx.Err() == nil {
		err := w.recordBacklog(ctx, backlog)
		w.logFailure(ctx, "Inbox could not record the backlog", err)
		w.deleteExpired(ctx)

		// Wake up in the middle of the next minute, so that no minute is skipped if the database's clock differs
		// slightly.
		const halfway = 30 * time.Second

		store.Sleep(ctx, time.Until(time.Now().Truncate(time.Minute).Add(time.Minute+halfway)))
	}
}

func (w *Writer) recordBacklog(ctx context.Context, backlog func(ctx context.Context) (map[string]int64, error)) error {
	ctx, cancel := context.WithTimeout(ctx, w.db.Timing.Statement)
	defer cancel()

	counts, err := backlog(ctx)
	if err != nil {
		return err
	}

	for { // a measurement is too costly to lose to another process's lock
		err = w.writeBacklog(ctx, counts)
		if w.db.Engine.ClassifyError(err) != store.Locked || ctx.Err() != nil {
			return err
		}

		store.Sleep(ctx, w.db.Timing.Heartbeat)
	}
}

func (w *Writer) writeBacklog(ctx context.Context, counts map[string]int64) error {
	return w.db.Within(ctx, limits, func(tx *store.Tx) error {
		now, err := w.db.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		minute := minuteOf(now)
		added := map[string]Series{sampledMinutes: {minute: {}}}

		for consumer, n := range counts {
			if n > 0 && len(added) <= maxConsumers {
				added[consumer] = Series{minute: {Backlog: n}}
			}
		}

		rows, err := addToHistories(ctx, w.db, tx, added, minute)
		if err != nil {
			return err
		}

		return writeRows(ctx, w.db, tx, rows)
	})
}

func (w *Writer) deleteExpired(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, w.db.Timing.ProbeTimeout)
	defer cancel()

	err := w.db.Within(ctx, limits, func(tx *store.Tx) error {
		if err := lockDocuments(ctx, w.db, tx); err != nil {
			return err
		}

		s, err := readSnapshot(ctx, w.db, tx)
		if err != nil {
			return err
		}

		const perStatement = 500

		for names := range slices.Chunk(s.expiredRows(), perStatement) {
			if err := w.db.Upkeep.DeleteNotes(ctx, tx, names); err != nil {
				w.warnIfForbidden(err)

				return err
			}
		}

		return nil
	})
	w.logFailure(ctx, "Inbox could not delete old heartbeats", err)
}

func (w *Writer) warnIfForbidden(err error) {
	if w.db.Engine.ClassifyError(err) == store.Forbidden {
		const oncePerInbox = "" // the warning's scope

		w.db.Settings.Advice.WarnIn(oncePerInbox, advice.UndeletableHeartbeats,
			err, watermill.LogFields{"table": w.db.Tables.Side("upkeep").String()})
	}
}
