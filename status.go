package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/identity/producer"
	"github.com/watermill-inbox/inbox/internal/ops/doctor"
	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
)

// ConsumerStats counts a consumer's unfinished messages by [State], and its dead letters. A stored message is
// unfinished until its event is processed and the handler's outputs are published.
type ConsumerStats struct {
	Consumer                        string
	Received, Leased, Waiting, Dead int64
	// OldestUnprocessed is how long ago the oldest message was stored, excluding dead letters and delayed messages. If
	// AtLeast is set, messages that are being attempted, or that wait for their turn with an ordering key, may be older.
	OldestUnprocessed time.Duration
	// AtLeast reports that counting stopped at a limit, so all numbers are lower bounds. The limit is 25,000 messages per
	// category, divided among the topics of all consumers, but at least 1,000 per topic. On PostgreSQL, the four
	// categories are due messages, messages that are leased or in backoff, messages that wait for their ordering key, and
	// dead letters. MySQL combines the last two categories. SQLite has no limit.
	AtLeast bool
	// BlockedKeys is the number of ordering keys that a dead letter blocks, see [WithStrictOrder]. Up to 1,000 are counted for
	// all consumers together.
	BlockedKeys int64
}

// UnpublishedStats counts a consumer's events whose outputs wait to be published, see [Entry].UnpublishedSince. An event with a
// stored message is also in [ConsumerStats].
type UnpublishedStats struct {
	Consumer string
	Events   int64
	// Oldest is how long the outputs of the oldest event have waited.
	Oldest time.Duration
	// LastError is the last error of the oldest event that has an error. It is empty if the processes have stopped before they
	// published the outputs or recorded the result.
	LastError string
	// AtLeast reports that counting stopped after the oldest 2,000 events of all consumers on a shard. Events is then a lower
	// bound, and other consumers may be missing.
	AtLeast bool
}

// Stats is the state of an inbox.
type Stats struct {
	// Consumers lists the consumers with unfinished messages or dead letters, ordered by name.
	Consumers []ConsumerStats
	// Upkeep holds the status of each maintenance task of [Inbox.Run] across all processes, ordered by name. A task
	// appears after its first run.
	Upkeep []UpkeepStats
	// Paused lists the consumers that [Inbox.Pause] has paused, ordered by name. See also [Process.IgnoresPause].
	Paused []string
	// Pauses says who paused each of these consumers, when and why. It lacks the pauses of earlier versions of the library.
	Pauses map[string]Attribution
	// Retention is the value of [WithRetention], or 0 if events are kept forever.
	Retention time.Duration
	// Partitions is the number of partitions of the ledger, 0 without [WithPartitioning]. OldestPartition is the end of
	// the oldest partition's period.
	Partitions      int
	OldestPartition time.Time
	// Bytes is the size of the tables on disk, with their indexes. On MySQL it is an estimate, and on
	// SQLite the size of the database file.
	Bytes int64
	// Outage reports that this process holds its messages, because it cannot write to the database.
	Outage bool
	// RecordedRetention is the longest retention of the processes that handle events and call [Inbox.Run], or 0 if none has
	// recorded a retention. It is for tools, which do not have the options of the services.
	RecordedRetention time.Duration
	// Unpublished lists the consumers whose outputs wait to be published, ordered by name. [Filter].Unpublished lists the events.
	Unpublished []UnpublishedStats
}

// UpkeepStats is the status of a duty, which is a maintenance task of [Inbox.Run]. The duties are "purge" with
// [WithRetention], "dead letters" with [WithDeadLetterRetention], "partitions" with [WithPartitioning], "shard keys"
// with [WithShardKey], and always "stale". A duty is healthy if its last success is later than its last failure, and no older
// than a few minutes, or a tenth of the retention for "purge".
type UpkeepStats struct {
	Duty                     string
	LastSuccess, LastFailure time.Time // on the database's clock; zero: never
	LastError                string    // of the last failure, printable, up to 2,000 bytes
}

// Stats counts unfinished messages and unpublished outputs, and reports on upkeep and tables. Its cost is bounded, see
// [ConsumerStats], so it can be called every few seconds. On SQLite, however, it reads all unfinished messages.
func (ib *Inbox) Stats(ctx context.Context) (Stats, error) {
	r, err := operator.For(ib.db).Report(ctx)
	if err != nil {
		return Stats{}, fmt.Errorf("inbox: counting: %w", err)
	}

	stats := Stats{Paused: r.Paused, Retention: ib.retention, Partitions: r.Size.Partitions, Bytes: r.Size.Bytes, Outage: ib.db.Outages.IsUnavailable()}
	if r.Size.OldestEnds != (identity.Key{}) {
		stats.OldestPartition = r.Size.OldestEnds.Time()
	}

	if len(r.Pauses) > 0 {
		stats.Pauses = make(map[string]Attribution, len(r.Pauses))
		for consumer, p := range r.Pauses {
			stats.Pauses[consumer] = Attribution(p)
		}
	}

	if stats.RecordedRetention, err = ib.registry.LongestRetention(ctx); err != nil {
		return Stats{}, fmt.Errorf("inbox: reading the recorded retention: %w", err)
	}

	unpublished, err := operator.For(ib.db).CountUnpublished(ctx)
	if err != nil {
		return Stats{}, fmt.Errorf("inbox: counting unpublished outputs: %w", err)
	}

	for _, u := range unpublished {
		stats.Unpublished = append(stats.Unpublished, UnpublishedStats(u))
	}

	for _, c := range r.Consumers {
		stats.Consumers = append(stats.Consumers, ConsumerStats(c))
	}

	for _, p := range r.Duties {
		stats.Upkeep = append(stats.Upkeep, UpkeepStats{p.Name, p.Succeeded.Time(), p.Failed.Time(), p.Err})
	}

	return stats, nil
}

// Rate is a consumer's recent throughput.
type Rate struct {
	Consumer string
	// Minutes has the number of events in each of the last 60 minutes, the oldest first. An event is counted at its own
	// time if it has one (from a UUIDv7, a ULID or [WithEventTime]), and otherwise at the time of processing.
	Minutes []int64
	// Estimated reports that some minutes were extrapolated from their first events. The estimate assumes a constant rate,
	// so bursts may appear much larger or smaller than they were.
	Estimated bool
}

// Rates returns the last hour's throughput of each active consumer, ordered by name. It samples a few thousand events
// and extrapolates the rest (see [Rate].Estimated), so its cost does not depend on the throughput.
func (ib *Inbox) Rates(ctx context.Context) (rates []Rate, err error) {
	found, err := operator.For(ib.db).Rates(ctx)
	if err != nil {
		return nil, fmt.Errorf("inbox: counting recent events: %w", err)
	}

	for _, consumer := range slices.Sorted(maps.Keys(found)) {
		rates = append(rates, Rate{consumer, found[consumer].Minutes[:], found[consumer].Estimated})
	}

	return rates, nil
}

// Finding is a setting or state that endangers the inbox's guarantees.
type Finding struct {
	// Name identifies the check, for example "fsync" or "retention". Names never change; docs/command-line.md lists them.
	Name string
	// Problem says what is wrong and what can happen.
	Problem string
	// Fix says how to remove the problem.
	Fix string
}

// Check reports risks to the inbox's guarantees: database settings that lose commits, missing privileges, row-level
// security that breaks backups, a missing retention or upkeep, stored messages that no process serves, an unknown
// driver, a restored outbox that no longer forwards messages, events on several shards, and changes of identity that
// [Inbox.Run] has noticed. It changes nothing.
//
// An error means that a check could not run, for example because the database is unreachable or read-only, or the
// tables are missing ([ErrNotMigrated]). The findings of the other checks may still be returned.
//
// Call Check once the router and [Inbox.Run] are running. It reads all stored messages that are due, and takes two seconds longer
// if some look unserved, so use [Inbox.Ready] for probes.
func (ib *Inbox) Check(ctx context.Context) ([]Finding, error) {
	found, err := doctor.Doctor{DB: ib.db, Diagnostics: ib.engine, Retention: ib.retention}.Check(ctx)
	if err == nil {
		var conflicts []doctor.Finding

		conflicts, err = ib.registry.Conflicts(ctx)
		found = append(found, conflicts...)
	}

	if err != nil {
		err = fmt.Errorf("inbox: checking %s: %w", ib.tables.Ledger, err)
	}

	var findings []Finding
	for _, f := range found {
		findings = append(findings, Finding(f))
	}

	return findings, err
}

// warnOfStalledOutbox logs the outbox findings of Check, because a stalled outbox causes no errors of its own.
func (ib *Inbox) warnOfStalledOutbox(ctx context.Context) {
	findings, err := doctor.Doctor{DB: ib.db, Diagnostics: ib.engine}.CheckOutbox(ctx)
	if err != nil { // the upkeep reports an unavailable database
		return
	}

	for _, f := range findings {
		ib.advice.WarnAlways(advice.StalledOutbox, errors.New(f.Problem), nil)
	}
}

// Process is the latest heartbeat of a process that calls [Inbox.Run]. Its strings are printable, and its times are on the
// database's clock.
type Process struct {
	// ID tells processes apart. A process with several inboxes has an ID for each.
	ID   string
	Host string
	PID  int
	// Program is the import path of the main package, Version the version of its module, and LibraryVersion the version of this
	// library, all from the build information.
	Program, Version, LibraryVersion string

	State ProcessState
	// Replaced reports that a process which is not alive has a successor, or that live processes have all of its consumers.
	Replaced bool

	StartedAt, LastHeartbeat time.Time
	// Silence is the time since LastHeartbeat.
	Silence time.Duration
	// Consumers are ordered by name. A consumer appears with its subscription or, under [Inbox.Middleware] alone, with its first
	// message. All consumers after the first 256 are counted under the name "(other consumers)".
	Consumers []ProcessConsumer
	// Failing lists events that have failed under [Inbox.Middleware] alone within an hour of LastHeartbeat, and are still not on
	// record: up to 5 per consumer, and 20 in all. The expected events come first, beginning with the longest-failing event.
	Failing []FailingEvent
}

// FailingEvent is an event whose attempts have failed in one [Process].
type FailingEvent struct {
	// EventID is the UUID of the message if its event could not be identified.
	Consumer, Source, EventID string
	// Failures counts the failed attempts, and FailingFor is the time from the first failure to LastFailure.
	Failures    int64
	FailingFor  time.Duration
	LastFailure time.Time
	LastError   string
	// Expected reports that the process is alive and expects another delivery. It waits three times as long as between the last two
	// failures, but between one and ten minutes. After that, a poison queue or another process has probably taken the message.
	Expected bool
}

// ProcessState says whether a process writes heartbeats.
type ProcessState string

// The states of a process.
const (
	ProcessAlive   ProcessState = "alive"
	ProcessSilent  ProcessState = "silent"  // no heartbeat for 12 s: it was killed, is frozen, or cannot write to the database
	ProcessStopped ProcessState = "stopped" // Inbox.Run has returned
)

// ProcessConsumer is the state of a consumer at the latest heartbeat of a process.
type ProcessConsumer struct {
	Consumer string
	// Subscribed reports that the consumer has a subscription of [Inbox.Subscriber] or [Inbox.AddHandler], and Unsubscribed that
	// all of them have ended. Under [Inbox.Middleware] alone, both are false.
	Subscribed, Unsubscribed bool
	// Succeeded, Failed and Duplicates count since the process started, as the [Hooks] Processed, Failed and Duplicate do.
	// Failed includes messages that could not be identified.
	Succeeded, Failed, Duplicates int64
	// LastSuccess and LastFailure are the times of the heartbeats that counted them, or zero.
	LastSuccess, LastFailure time.Time
	// FailingFor is how long all attempts have been failing, with at least one failure a minute.
	FailingFor time.Duration
	// Running is the number of attempts in progress. LongestAttempt is the age of the oldest, and LongestEventID its event's id.
	Running        int
	LongestAttempt time.Duration
	LongestEventID string
	// StuckError is set while a message goes back to the broker again and again, because it fails and cannot be stored.
	// StuckEventID is its event's id, and StuckFor the time since its first delivery.
	StuckError, StuckEventID string
	StuckFor                 time.Duration
}

// Processes returns the live processes, followed by up to 50 that have ended. A process that has ended is listed for a day. Once
// it is replaced, a silent process is listed for an hour, and a stopped process not at all. Processes of earlier versions of the
// library, and processes that do not call [Inbox.Run], are never listed.
func (ib *Inbox) Processes(ctx context.Context) (processes []Process, err error) {
	snapshot, err := heartbeat.Read(ctx, ib.db)
	if err != nil {
		return nil, fmt.Errorf("inbox: reading heartbeats: %w", err)
	}

	found := snapshot.Processes()

	recorded, err := ib.findRecorded(ctx, found)
	if err != nil {
		return nil, fmt.Errorf("inbox: looking up failing events: %w", err)
	}

	for _, p := range found {
		processes = append(processes, processOf(p, recorded))
	}

	return processes, nil
}

// findRecorded returns the keys of the failing events that any process has since handled or stored.
func (ib *Inbox) findRecorded(ctx context.Context, processes []heartbeat.Process) (map[identity.Key]bool, error) {
	const perLookup = 500

	var keys []identity.Key

	for _, p := range processes {
		for _, e := range p.Failing {
			keys = append(keys, e.Key)
		}
	}

	recorded := make(map[identity.Key]bool)

	for chunk := range slices.Chunk(keys, perLookup) {
		entries, err := operator.For(ib.db).Find(ctx, chunk, true)
		if err != nil {
			return nil, err
		}

		for _, e := range entries {
			recorded[e.Key] = true
		}
	}

	return recorded, nil
}

func processOf(p heartbeat.Process, recorded map[identity.Key]bool) Process {
	process := Process{
		ID: p.ID, Host: p.Host, PID: p.PID, Program: p.Program, Version: p.Version, LibraryVersion: p.Library,
		State: ProcessAlive, Replaced: p.Replaced, StartedAt: p.Started.Time(), LastHeartbeat: p.At.Time(), Silence: p.Silence,
	}

	if p.Stopped {
		process.State = ProcessStopped
	} else if p.Silent {
		process.State = ProcessSilent
	}

	for _, name := range slices.Sorted(maps.Keys(p.Consumers)) {
		c := p.Consumers[name]
		process.Consumers = append(process.Consumers, ProcessConsumer{
			Consumer: name, Subscribed: c.Subscribed, Unsubscribed: c.Unsubscribed,
			Succeeded: c.Succeeded, Failed: c.Failed, Duplicates: c.Duplicates,
			LastSuccess: c.LastSuccess.Time(), LastFailure: c.LastFailure.Time(), FailingFor: c.FailingFor(),
			Running: c.Running, LongestAttempt: c.LongestAttempt, LongestEventID: c.LongestEventID,
			StuckError: c.StuckError, StuckEventID: c.StuckEventID, StuckFor: c.StuckFor,
		})
	}

	for _, e := range p.Failing {
		if !recorded[e.Key] {
			process.Failing = append(process.Failing, FailingEvent{
				Consumer: e.Consumer, Source: e.Source, EventID: e.EventID, Failures: e.Failures, FailingFor: e.FailingFor,
				LastFailure: p.At.Time().Add(-e.Quiet), LastError: e.LastError, Expected: e.Expected && p.IsAlive(),
			})
		}
	}

	return process
}

// Stalls describes why the process makes no progress, in one sentence for each cause that has lasted longer than tolerance: it
// is silent and not replaced, an attempt is still running, all attempts of a consumer fail, an event keeps failing,
// or a message is stuck. If tolerance is 0, silence and stuck messages count at once, and the other causes after a minute. The
// sentences are for people, and may change.
func (p Process) Stalls(tolerance time.Duration) (stalls []string) {
	name := p.name()

	if p.State == ProcessSilent && !p.Replaced && p.Silence > tolerance {
		return []string{fmt.Sprintf("%s%s is gone or stalled: no heartbeat for %s, and no other process has taken over",
			name, p.describeConsumers(), p.Silence.Round(time.Second))}
	}

	if p.State != ProcessAlive {
		return nil
	}

	limit := cmp.Or(tolerance, time.Minute)

	for _, c := range p.Consumers {
		if c.LongestAttempt > limit {
			stalls = append(stalls, fmt.Sprintf("%q has been handling event %q for %s in %s", c.Consumer, c.LongestEventID, c.LongestAttempt.Round(time.Second), name))
		}

		if c.StuckError != "" && c.StuckFor >= tolerance {
			stalls = append(stalls, fmt.Sprintf("%q is stuck on event %q in %s: %s", c.Consumer, c.StuckEventID, name, c.StuckError))
		} else if c.FailingFor > limit {
			stalls = append(stalls, fmt.Sprintf("%q has failed every attempt for %s in %s", c.Consumer, c.FailingFor.Round(time.Second), name))
		}

		isStall := func(e FailingEvent) bool { return e.Consumer == c.Consumer && e.Expected && e.FailingFor > limit }
		if i := slices.IndexFunc(p.Failing, isStall); i >= 0 {
			e := p.Failing[i]
			stalls = append(stalls, fmt.Sprintf("%q keeps failing on event %q, %d times in %s, in %s: %s",
				c.Consumer, e.EventID, e.Failures, e.FailingFor.Round(time.Second), name, e.LastError))
		}
	}

	return stalls
}

// DescribeEvent says what the heartbeat knows of an event that may not be on record, in one sentence for each consumer's name:
// the event is the longest running attempt, is stuck, or has failed. An empty Consumer or Source of ev matches any value. The
// sentences are for people, and may change.
func (p Process) DescribeEvent(ev Event) map[string]string {
	ids := producer.Spellings(identity.Printable(ev.ID))
	matches := func(consumer, id string) bool {
		return id != "" && slices.Contains(ids[:], id) && (ev.Consumer == "" || identity.Printable(ev.Consumer) == consumer)
	}

	sentences := make(map[string]string)

	for _, e := range p.Failing {
		if !matches(e.Consumer, e.EventID) || ev.Source != "" && identity.Printable(ev.Source) != e.Source {
			continue
		}

		outlook := "it is being retried, or is in a poison queue"
		if !e.Expected {
			outlook = "it has not come back to that process, so look in the poison queue and the broker"
		}

		sentences[e.Consumer] = fmt.Sprintf("%q has failed on it in %s (failures: %d, the last at %s); %s. Last error: %s",
			e.Consumer, p.name(), e.Failures, e.LastFailure.UTC().Format(time.RFC3339), outlook, e.LastError)
	}

	for _, c := range p.Consumers {
		switch running := matches(c.Consumer, c.LongestEventID); {
		case sentences[c.Consumer] != "": // the failures say more than the attempt that repeats them
		case running && p.State == ProcessAlive:
			sentences[c.Consumer] = fmt.Sprintf("%q has been handling it for %s in %s", c.Consumer, c.LongestAttempt.Round(time.Second), p.name())
		case running:
			sentences[c.Consumer] = fmt.Sprintf("%q was handling it at the last heartbeat of %s, which is %s", c.Consumer, p.name(), p.State)
		case matches(c.Consumer, c.StuckEventID):
			sentences[c.Consumer] = fmt.Sprintf("%q could neither handle nor store it in %s: %s", c.Consumer, p.name(), c.StuckError)
		}
	}

	return sentences
}

// IgnoresPause reports whether the process is alive and runs a consumer under [Inbox.Middleware] alone, where [Inbox.Pause] has no effect.
func (p Process) IgnoresPause(consumer string) bool {
	return p.State == ProcessAlive && slices.ContainsFunc(p.Consumers, func(c ProcessConsumer) bool {
		return c.Consumer == consumer && !c.Subscribed && !c.Unsubscribed
	})
}

// checkPausable returns ErrNotPausable if a live process ignores a pause of the consumer, and no live process would obey it.
func (ib *Inbox) checkPausable(ctx context.Context, consumer string) error {
	processes, _ := ib.Processes(ctx) // heartbeats that cannot be read are no evidence

	obeys := func(p Process) bool {
		return p.State == ProcessAlive && slices.ContainsFunc(p.Consumers, func(c ProcessConsumer) bool { return c.Consumer == consumer && c.Subscribed })
	}

	i := slices.IndexFunc(processes, func(p Process) bool { return p.IgnoresPause(consumer) })
	if i < 0 || slices.ContainsFunc(processes, obeys) {
		return nil
	}

	return fmt.Errorf("inbox: %w: %q runs under the middleware alone in %s; stop the service instead, "+
		"or use Inbox.AddHandler (step 2 of docs/getting-started.md)", ErrNotPausable, consumer, processes[i].name())
}

func (p Process) name() string {
	return fmt.Sprintf("process %d on %s", p.PID, cmp.Or(p.Host, "an unknown host"))
}

func (p Process) describeConsumers() string {
	const most = 3

	var names []string
	for _, c := range p.Consumers[:min(len(p.Consumers), most)] {
		names = append(names, c.Consumer)
	}

	if len(p.Consumers) > most {
		names = append(names, "…")
	}

	if len(names) == 0 {
		return ""
	}

	return " (" + strings.Join(names, ", ") + ")"
}

// Activity is the last hour of a consumer, in all processes that call [Inbox.Run].
type Activity struct {
	Consumer string
	// Minutes has 60 elements, the oldest first. The last minute is still in progress.
	Minutes []ActivityMinute
}

// ActivityMinute is one minute of an [Activity].
type ActivityMinute struct {
	Start time.Time
	// Succeeded, Failed and Duplicates are counted as in [ProcessConsumer].
	Succeeded, Failed, Duplicates int64
	// Backlog is the number of unfinished stored messages, within the limits of [ConsumerStats]. HasBacklog is false if no process
	// measured it in this minute.
	Backlog    int64
	HasBacklog bool
}

// Activity returns the outcomes and the backlog of each consumer that had any in the last hour, ordered by name. Unlike
// [Inbox.Rates], it tells successes from failures, and counts an event when it is attempted.
func (ib *Inbox) Activity(ctx context.Context) (activity []Activity, err error) {
	snapshot, err := heartbeat.Read(ctx, ib.db)
	if err != nil {
		return nil, fmt.Errorf("inbox: reading heartbeats: %w", err)
	}

	consumers, sampled, now := snapshot.Activity()

	for _, name := range slices.Sorted(maps.Keys(consumers)) {
		a := Activity{Consumer: name}

		for minute := now - heartbeat.Minutes + 1; minute <= now; minute++ {
			p := consumers[name][minute]
			_, measured := sampled[minute]
			a.Minutes = append(a.Minutes, ActivityMinute{minute.Start(), p.Succeeded, p.Failed, p.Duplicates, p.Backlog, measured})
		}

		activity = append(activity, a)
	}

	return activity, nil
}

// Consumers returns the printable names of the consumers that the database knows, in order: those that have received a message in
// any process, that a [Process] lists, or that have stored messages.
func (ib *Inbox) Consumers(ctx context.Context) ([]string, error) {
	names, err := ib.registry.Names(ctx)
	if err != nil {
		return nil, fmt.Errorf("inbox: reading the recorded consumers: %w", err)
	}

	processes, err := ib.Processes(ctx)
	if err != nil {
		return nil, err
	}

	for _, p := range processes {
		for _, c := range p.Consumers {
			names = append(names, c.Consumer)
		}
	}

	stats, err := ib.Stats(ctx)
	if err != nil {
		return nil, err
	}

	for _, c := range stats.Consumers {
		names = append(names, c.Consumer)
	}

	return slices.Compact(slices.Sorted(slices.Values(names))), nil
}
