package inbox

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
)

// Health says whether each consumer is working, and has the evidence for that.
type Health struct {
	// Consumers are ordered by name.
	Consumers []ConsumerHealth
	Stats     Stats
	Processes []Process
}

// ConsumerHealth is the state of a consumer across all processes. A consumer is healthy while some process is ready for
// it and its events make progress.
type ConsumerHealth struct {
	// Consumer is a program's name in parentheses while none of the program's handlers under [Inbox.Middleware] has had
	// a message.
	Consumer string
	State    HealthState
	// Cause explains the state, or says what is unconfirmed or unchecked about a healthy consumer. It is for people,
	// and may change.
	Cause string
	// Since is when the state began, on the database's clock, and For is how long it has lasted. Both are zero if that
	// is unknown, or if the consumer is healthy.
	Since time.Time
	For   time.Duration
	// Alarm reports that the consumer needs attention: a problem has lasted longer than the tolerance of
	// [Inbox.Health].
	Alarm bool
	// EventID is the id of the event that is stalled or failing, if a single event is the cause.
	EventID string
	// Ready is the number of live processes that can receive the consumer's messages.
	Ready int
	// CanPause is false if the consumer runs, or last ran, under [Inbox.Middleware] alone, where [Inbox.Pause] has no
	// effect. IgnoresPause reports that a live process would keep handling its events during a pause.
	CanPause, IgnoresPause bool
	// Mark is set by [Inbox.MarkConsumer], and Marked says by whom.
	Mark   ConsumerMark
	Marked Attribution
}

// HealthState is the state of a consumer.
type HealthState string

// The states that need no attention. A paused consumer raises an alarm only if its events have waited for too long.
const (
	HealthOK      HealthState = "healthy"
	HealthPaused  HealthState = "paused"
	HealthIdle    HealthState = "idle"    // no process is ready, and the consumer has MarkScalesToZero
	HealthRetired HealthState = "retired" // no process is ready, and the consumer has MarkRetired
	HealthUnknown HealthState = "unknown" // no heartbeat reports the consumer: its processes lack Inbox.Plugin
)

// The states in which no process is ready for the consumer.
const (
	HealthDown HealthState = "down" // no live process runs it
	// HealthUnready means that its processes have lost their broker, or their subscriptions have ended.
	HealthUnready    HealthState = "unready"
	HealthRestarting HealthState = "restarting" // its processes keep ending soon after their start
)

// The states in which the consumer's events make no progress.
const (
	HealthStalled HealthState = "stalled" // an attempt does not end, or a message can be neither handled nor stored
	HealthFailing HealthState = "failing" // an event keeps failing, or all attempts since the last success have failed
	HealthBehind  HealthState = "behind"  // stored events wait to be processed, or messages to be published
)

// Health judges each consumer that has run in a process with [Inbox.Plugin] or [Inbox.Run], is paused, or has
// unfinished work. It costs as much as [Inbox.Stats] and [Inbox.Processes].
//
// A problem raises an alarm once it has lasted longer than tolerance. If tolerance is 0, the alarm is raised at once
// when no process is ready or a message is stuck, after ten minutes for [HealthBehind] and for an attempt at a stored
// event, and otherwise after a minute. The retries of a consumer's only stored event count only towards [HealthBehind].
// An alarm lasts until its cause is gone; for a consumer that you have removed, call [Inbox.MarkConsumer].
//
// The heartbeat asks a subscriber whether it can receive messages if the subscriber comes from this library's broker
// modules, or if it has a method Ready(context.Context) error and was passed to [Inbox.AddHandler] or
// [Inbox.Subscriber]. Other subscribers count as ready. Under [Inbox.Middleware] alone and without [Inbox.Plugin], they
// count as ready even after their router has ended.
func (ib *Inbox) Health(ctx context.Context, tolerance time.Duration) (Health, error) {
	if tolerance < 0 {
		return Health{}, fmt.Errorf("inbox: Health: the tolerance %s is negative", tolerance)
	}

	stats, err := ib.Stats(ctx)
	if err != nil {
		return Health{}, err
	}

	snapshot, processes, err := ib.readProcesses(ctx)
	if err != nil {
		return Health{}, err
	}

	h := Health{Stats: stats, Processes: processes}
	available := snapshot.Availability()

	names := slices.AppendSeq(slices.Clone(stats.Paused), maps.Keys(available))
	for _, s := range stats.Consumers {
		names = append(names, s.Consumer)
	}

	for _, u := range stats.Unpublished {
		names = append(names, u.Consumer)
	}

	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		h.Consumers = append(h.Consumers, h.judge(name, available[name], snapshot.Now(), tolerance))
	}

	return h, nil
}

// judge decides a consumer's state and alarm. The command line, the console and the metrics only show its verdict.
func (h Health) judge(name string, a heartbeat.Availability, now time.Time, tolerance time.Duration) ConsumerHealth {
	live := slices.Concat(a.Ready, a.Unready)
	// A process obeys a pause if it has a subscription of the inbox, and ignores it under the middleware alone. A
	// process that is only assumed to run the consumer counts as ignoring it only if no process obeys.
	obeyed := slices.ContainsFunc(live, func(r heartbeat.Run) bool { return r.State.Subscribed })
	ignored := slices.ContainsFunc(live, func(r heartbeat.Run) bool {
		return !r.State.Subscribed && !r.State.Unsubscribed && (!r.Assumed || !obeyed)
	})
	isPaused := slices.Contains(h.Stats.Paused, name) && !ignored
	c := ConsumerHealth{
		Consumer:     name,
		Ready:        len(a.Ready),
		IgnoresPause: ignored,
		CanPause:     obeyed || (!ignored && !a.Middleware),
		Mark:         ConsumerMark(a.Mark.Kind),
		Marked:       Attribution{At: a.Mark.At.Time(), By: a.Mark.By, Reason: a.Mark.Reason},
	}

	switch {
	case a.Since == 0:
		c.State = HealthUnknown
		c.Cause = "no process reports it; only Inbox.Plugin and Inbox.Run write heartbeats"
	case a.Restarts > 0:
		c.State = HealthRestarting
		c.Cause = fmt.Sprintf("%d processes in a row have ended soon after their start, and reported no success; "+
			"a message may kill them, or they exit without closing a router that has Inbox.Plugin", a.Restarts)
	case len(a.Ready) > 0:
		c.State = HealthOK
		c.Cause = describeDoubts(a, now)
	case len(a.Unready) > 0:
		c.State = HealthUnready
		c.Cause = a.Unready[0].Name() + " cannot receive its messages: " + a.Unready[0].State.NotReady()
	case len(a.Ended) == 0:
		c.State = HealthDown
		c.Cause = "no process runs it"
	case a.Ended[0].Stopped:
		c.State = HealthDown
		c.Cause = "no process runs it; " + a.Ended[0].Name() + " has stopped"
	default:
		c.State = HealthDown
		c.Cause = "no process runs it; " + a.Ended[0].Name() + " has exited, is frozen, or cannot write to the database"
	}

	if c.State != HealthOK && c.State != HealthUnknown {
		c.For = max(now.Sub(a.Since.Time()), time.Microsecond) // never 0, which would mean healthy or unknown
		switch {
		case c.Mark == MarkRetired:
			c.State = HealthRetired
		case c.Mark == MarkScalesToZero && c.State == HealthDown:
			c.State = HealthIdle
		default:
			c.Alarm = c.For > tolerance
		}
	}

	// A stall replaces the state if it is the first to raise an alarm, or if it has lasted longer than normal and
	// nothing else, such as a missing process, explains the problem.
	isExplained := c.For > 0 && c.State != HealthRetired && c.State != HealthIdle

	for _, s := range h.stallsOf(name, a, now, isPaused) {
		isFirstExplanation := !isExplained && s.isAlarm(0)
		if !c.Alarm && (s.isAlarm(tolerance) || isFirstExplanation) {
			c.State = s.state
			c.Cause = "it " + s.cause
			c.EventID = s.eventID
			c.For = s.lasted
			c.Alarm = s.isAlarm(tolerance)
			isExplained = true
		}
	}

	if isPaused && c.State == HealthBehind {
		c.State = HealthPaused
	} else if isPaused && c.For == 0 {
		c.State = HealthPaused
		c.Cause = "an operator has paused it"
		if !h.Stats.Pauses[name].At.IsZero() {
			c.For = now.Sub(h.Stats.Pauses[name].At)
		}
	}

	if c.For > 0 {
		c.Since = now.Add(-c.For)
	}

	return c
}

// describeDoubts says what the heartbeats of a healthy consumer do not prove.
func describeDoubts(a heartbeat.Availability, now time.Time) string {
	switch last := max(a.LastSuccess, a.LastFailure); {
	case !slices.ContainsFunc(a.Ready, func(r heartbeat.Run) bool { return !r.Assumed }):
		return "unconfirmed: " + a.Ready[0].Name() +
			" is assumed to run it; a first message or Inbox.Plugin names a process's consumers"
	case slices.ContainsFunc(a.Ready, func(r heartbeat.Run) bool { return r.State.Topic != "" }):
		return ""
	case last == 0:
		return "no new message since its start; the connection to the broker is not checked"
	default:
		return fmt.Sprintf("last message %s ago; the connection to the broker is not checked",
			now.Sub(last.Time()).Round(time.Second))
	}
}

// normalWait is how long a stored event or a message may be unfinished, as in the alerts of the metrics package.
const normalWait = 10 * time.Minute

// stall is a sign that a consumer's events make no progress.
type stall struct {
	state   HealthState
	cause   string // continues a sentence whose subject is the consumer
	eventID string
	lasted  time.Duration
	normal  time.Duration // how long this may last in a working consumer
}

func (s stall) isAlarm(tolerance time.Duration) bool { return s.lasted > cmp.Or(tolerance, s.normal) }

// stallsOf returns a consumer's stalls. Processes' stalls come before the backlog, because they name its cause.
func (h Health) stallsOf(consumer string, a heartbeat.Availability, now time.Time, isPaused bool) (stalls []stall) {
	for _, p := range h.Processes {
		i := slices.IndexFunc(p.Consumers, func(c ProcessConsumer) bool { return c.Consumer == consumer })
		if i < 0 || p.State != ProcessAlive {
			continue
		}

		c := p.Consumers[i]
		stored := h.storedOf(consumer)
		othersWait := stored.Received+stored.Leased+stored.Waiting > 1 // perhaps behind the failing event's key
		isRetrying := func(r heartbeat.Run) bool { return r.ID == p.ID && r.State.IsRetryingOneEvent() }

		if slices.ContainsFunc(a.Ready, isRetrying) && !othersWait {
			c.FailingFor = 0 // the event shows as a backlog, or as a dead letter
		}

		isStored := func(r heartbeat.Run) bool { return r.ID == p.ID && r.State.LongestStored }

		// Storing is meant for slow handlers, whereas any other attempt keeps the broker waiting.
		normalAttempt := heartbeat.NormalAttempt
		if slices.ContainsFunc(a.Ready, isStored) {
			normalAttempt = normalWait
		}

		stalls = append(stalls, p.stalls(c, normalAttempt)...)
	}

	// A consumer that has stopped failing may only have lost its broker, so failures that have lasted for a minute
	// count until any process succeeds. A paused consumer is exempt, because it cannot succeed.
	for _, r := range a.Ready {
		if r.State.IsRetryingOneEvent() && !a.RetriesSeveralEvents() {
			continue
		}

		since := max(r.State.FirstFailure, a.LastSuccess).Time()
		failedSinceSuccess := r.State.FirstFailure != 0 && r.State.LastFailure > a.LastSuccess
		isLasting := a.LastFailure.Time().Sub(since) > time.Minute
		if !isPaused && failedSinceSuccess && isLasting {
			cause := fmt.Sprintf("has failed every attempt, most recently %s ago",
				now.Sub(a.LastFailure.Time()).Round(time.Second))
			stalls = append(stalls, stall{HealthFailing, cause, "", now.Sub(since), time.Minute})
		}
	}

	for _, c := range h.Stats.Consumers {
		if age := c.OldestUnprocessed; c.Consumer == consumer {
			cause := fmt.Sprintf("has an unprocessed event that has waited for %s", age.Round(time.Second))
			stalls = append(stalls, stall{HealthBehind, cause, "", age, normalWait})
		}
	}

	for _, u := range h.Stats.Unpublished {
		if age := u.Oldest; u.Consumer == consumer {
			cause := fmt.Sprintf(
				"has messages that have waited for %s to be published; check its broker and its Inbox.Plugin",
				age.Round(time.Second))
			stalls = append(stalls, stall{HealthBehind, cause, "", age, normalWait})
		}
	}

	return stalls
}

// stalls returns a consumer's longest attempt and its current failures, however short they are.
func (p Process) stalls(c ProcessConsumer, normalAttempt time.Duration) []stall {
	cause := fmt.Sprintf("has been handling event %q for %s in %s",
		c.LongestEventID, c.LongestAttempt.Round(time.Second), p.name())
	stalls := []stall{{HealthStalled, cause, c.LongestEventID, c.LongestAttempt, normalAttempt}}

	if c.StuckError != "" {
		cause = fmt.Sprintf("is stuck on event %q in %s: %s", c.StuckEventID, p.name(), c.StuckError)
		// The duration is at least 1 ns, so that a stuck message exceeds its normal duration of 0 at once.
		stalls = append(stalls, stall{HealthStalled, cause, c.StuckEventID, max(c.StuckFor, 1), 0})
	}

	i := slices.IndexFunc(p.Failing, func(e FailingEvent) bool { return e.Consumer == c.Consumer && e.Expected })
	if i >= 0 {
		e := p.Failing[i]
		cause = fmt.Sprintf("keeps failing on event %q, %d times in %s, in %s: %s",
			e.EventID, e.Failures, e.FailingFor.Round(time.Second), p.name(), e.LastError)
		stalls = append(stalls, stall{HealthFailing, cause, e.EventID, e.FailingFor, time.Minute})
	}

	if p.LastHeartbeat.Sub(c.LastFailure) <= time.Minute {
		cause = fmt.Sprintf("has failed every attempt for %s in %s", c.FailingFor.Round(time.Second), p.name())
		stalls = append(stalls, stall{HealthFailing, cause, "", c.FailingFor, time.Minute})
	}

	return stalls
}

// storedOf returns the counts of a consumer's stored messages.
func (h Health) storedOf(consumer string) ConsumerStats {
	for _, c := range h.Stats.Consumers {
		if c.Consumer == consumer {
			return c
		}
	}

	return ConsumerStats{}
}

// ConsumerMark tells [Inbox.Health] that a consumer may be without a process. Its stored events still raise an alarm if
// they wait for too long.
type ConsumerMark string

// The marks.
const (
	// MarkNone removes a mark.
	MarkNone ConsumerMark = ""
	// MarkRetired is for a consumer that was removed or renamed. The mark ends if a process that started later runs the
	// consumer. Otherwise the consumer is no longer listed after a week.
	MarkRetired ConsumerMark = heartbeat.Retired
	// MarkScalesToZero is for a consumer whose processes run only when there is work.
	MarkScalesToZero ConsumerMark = "scales-to-zero"
)

// MarkConsumer sets or removes a consumer's mark, and records who did so. It affects only [Inbox.Health], not the
// handling of events.
func (ib *Inbox) MarkConsumer(ctx context.Context, consumer string, mark ConsumerMark, by Attribution) error {
	if !slices.Contains([]ConsumerMark{MarkNone, MarkRetired, MarkScalesToZero}, mark) {
		return fmt.Errorf("inbox: MarkConsumer: %q is not a mark", mark)
	}

	if err := checkConsumerName(consumer); err != nil {
		return err
	}

	decision, err := decisionOf("Attribution", by.By, by.Reason)
	if err != nil {
		return err
	}

	err = heartbeat.WriteMark(ctx, ib.db, heartbeat.Mark{
		Consumer: consumer,
		Kind:     string(mark),
		By:       decision.By,
		Reason:   decision.Reason,
	})
	if err != nil {
		return fmt.Errorf("inbox: marking consumer %q: %w", consumer, err)
	}

	return nil
}
