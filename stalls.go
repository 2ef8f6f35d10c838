package inbox

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
)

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
		if i := slices.IndexFunc(p.Consumers, func(c ProcessConsumer) bool { return c.Consumer == consumer }); i >= 0 && p.State == ProcessAlive {
			c := p.Consumers[i]
			isRetrying := func(r heartbeat.Run) bool { return r.ID == p.ID && r.State.IsRetryingOneEvent() }

			if slices.ContainsFunc(a.Ready, isRetrying) && !h.hasSeveralUnfinished(consumer) {
				c.FailingFor = 0 // the event shows as a backlog, or as a dead letter
			}

			normalAttempt := time.Minute
			if slices.Contains(a.SlowStored, c.LongestEventID) {
				normalAttempt = normalWait
			}

			stalls = append(stalls, p.stalls(c, normalAttempt)...)
		}
	}

	// Silence may be a lost broker, so lasting failures count until any process succeeds. A paused consumer cannot succeed.
	for _, r := range a.Ready {
		if r.State.IsRetryingOneEvent() {
			continue
		}

		since := max(r.State.FirstFailure, a.LastSuccess).Time()
		if !isPaused && r.State.FirstFailure != 0 && r.State.LastFailure > a.LastSuccess && a.LastFailure.Time().Sub(since) > time.Minute {
			cause := fmt.Sprintf("has failed every attempt, most recently %s ago", now.Sub(a.LastFailure.Time()).Round(time.Second))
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
			cause := fmt.Sprintf("has messages that have waited for %s to be published; check its broker and its Inbox.Plugin", age.Round(time.Second))
			stalls = append(stalls, stall{HealthBehind, cause, "", age, normalWait})
		}
	}

	return stalls
}

// hasSeveralUnfinished reports whether other events may be waiting behind a failing event, which holds its ordering key.
func (h Health) hasSeveralUnfinished(consumer string) bool {
	return slices.ContainsFunc(h.Stats.Consumers, func(c ConsumerStats) bool {
		return c.Consumer == consumer && c.Received+c.Leased+c.Waiting > 1
	})
}

// findSlowStored returns the ids of the stored events among a consumer's slow attempts. Events are stored first for
// the sake of slow handlers, whereas any other attempt holds a message of the broker.
func (ib *Inbox) findSlowStored(ctx context.Context, stored ConsumerStats, runs []heartbeat.Run) ([]string, error) {
	var ids []string

	for _, r := range runs {
		isSlow := r.State.LongestAttempt > time.Minute && r.State.LongestAttempt <= normalWait
		if !isSlow || !r.State.Subscribed {
			continue
		}

		id := r.State.LongestEventID
		if stored.AtLeast { // the backlog is too long to search
			ids = append(ids, id)

			continue
		}

		filter := Filter{State: StateUnprocessed, Consumer: stored.Consumer, EventID: id, Limit: 1, Brief: true}
		for _, err := range ib.Entries(ctx, filter) {
			if err != nil {
				return nil, err
			}

			ids = append(ids, id)
		}
	}

	return ids, nil
}

// stalls returns a consumer's longest attempt and its current failures, however short they are.
func (p Process) stalls(c ProcessConsumer, normalAttempt time.Duration) []stall {
	cause := fmt.Sprintf("has been handling event %q for %s in %s", c.LongestEventID, c.LongestAttempt.Round(time.Second), p.name())
	stalls := []stall{{HealthStalled, cause, c.LongestEventID, c.LongestAttempt, normalAttempt}}

	if c.StuckError != "" {
		cause = fmt.Sprintf("is stuck on event %q in %s: %s", c.StuckEventID, p.name(), c.StuckError)
		stalls = append(stalls, stall{HealthStalled, cause, c.StuckEventID, max(c.StuckFor, 1), 0})
	}

	if i := slices.IndexFunc(p.Failing, func(e FailingEvent) bool { return e.Consumer == c.Consumer && e.Expected }); i >= 0 {
		e := p.Failing[i]
		cause = fmt.Sprintf("keeps failing on event %q, %d times in %s, in %s: %s", e.EventID, e.Failures, e.FailingFor.Round(time.Second), p.name(), e.LastError)
		stalls = append(stalls, stall{HealthFailing, cause, e.EventID, e.FailingFor, time.Minute})
	}

	if p.LastHeartbeat.Sub(c.LastFailure) <= time.Minute {
		cause = fmt.Sprintf("has failed every attempt for %s in %s", c.FailingFor.Round(time.Second), p.name())
		stalls = append(stalls, stall{HealthFailing, cause, "", c.FailingFor, time.Minute})
	}

	return stalls
}

// Stalls describes why the process makes no progress, in one sentence for each cause that has lasted longer than tolerance: it
// is silent and not replaced, an attempt is still running, all attempts of a consumer fail, an event keeps failing,
// or a message is stuck. If tolerance is 0, silence and stuck messages count at once, and the other causes after a minute. The
// sentences are for people, and may change.
//
// Deprecated: Use [Inbox.Health], which judges consumers instead of processes, and also notices a lost broker or an ended router.
func (p Process) Stalls(tolerance time.Duration) (sentences []string) {
	if p.State == ProcessSilent && !p.Replaced && p.Silence > tolerance {
		return []string{fmt.Sprintf("%s is gone or stalled: no heartbeat for %s, and no other process has taken over", p.name(), p.Silence.Round(time.Second))}
	}

	for _, c := range p.Consumers {
		for _, s := range p.stalls(c, time.Minute) {
			if p.State == ProcessAlive && s.isAlarm(tolerance) {
				sentences = append(sentences, fmt.Sprintf("%q %s", c.Consumer, s.cause))
			}
		}
	}

	return sentences
}
