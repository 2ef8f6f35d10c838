package inbox

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
)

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

	for _, p := range snapshot.Processes() {
		processes = append(processes, processOf(p))
	}

	return processes, nil
}

func processOf(p heartbeat.Process) Process {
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

	return process
}

// Stalls describes why the process makes no progress, in one sentence for each cause that has lasted longer than tolerance: it
// is silent and not replaced, an attempt is still running, all attempts of a consumer fail, or a message is stuck. If tolerance
// is 0, silence and stuck messages count at once, and the other causes after a minute. The sentences are for people, and may change.
func (p Process) Stalls(tolerance time.Duration) (stalls []string) {
	name := fmt.Sprintf("process %d on %s", p.PID, cmp.Or(p.Host, "an unknown host"))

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
	}

	return stalls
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
