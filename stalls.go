package inbox

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
)

// stall is a sign that a consumer's events make no progress.
type stall struct {
	consumer string
	state    HealthState
	cause    string // continues a sentence whose subject is the consumer
	eventID  string
	lasted   time.Duration
	normal   time.Duration // how long this may last in a working consumer
}

func (s stall) isAlarm(tolerance time.Duration) bool { return s.lasted > cmp.Or(tolerance, s.normal) }

// stallsOf returns a consumer's stalls. Processes' stalls come before the backlog, because they name its cause.
func (h Health) stallsOf(consumer string, a heartbeat.Availability, now time.Time, isPaused bool) (stalls []stall) {
	for _, p := range h.Processes {
		stalls = append(stalls, p.stalls(consumer)...)
	}

	// Silence may be a lost broker, so lasting failures count until any process succeeds. A paused consumer cannot succeed.
	success, failure := a.LastOutcomes()
	for _, r := range a.Ready {
		since := max(r.State.FailingSince, success).Time()
		if !isPaused && r.State.FailingSince != 0 && r.State.LastFailure > success && failure.Time().Sub(since) > time.Minute {
			cause := fmt.Sprintf("has failed every attempt, most recently %s ago", now.Sub(failure.Time()).Round(time.Second))
			stalls = append(stalls, stall{consumer, HealthFailing, cause, "", now.Sub(since), time.Minute})
		}
	}

	return slices.DeleteFunc(append(stalls, h.Stats.stalls()...), func(s stall) bool { return s.consumer != consumer })
}

// stalls returns the running attempts and the current failures of a live process, however short they are. "" is any consumer.
func (p Process) stalls(consumer string) (stalls []stall) {
	for _, c := range p.Consumers {
		if p.State != ProcessAlive || consumer != "" && c.Consumer != consumer {
			continue
		}

		add := func(state HealthState, eventID string, lasted, normal time.Duration, cause string) {
			stalls = append(stalls, stall{c.Consumer, state, cause, eventID, lasted, normal})
		}

		add(HealthStalled, c.LongestEventID, c.LongestAttempt, time.Minute,
			fmt.Sprintf("has been handling event %q for %s in %s", c.LongestEventID, c.LongestAttempt.Round(time.Second), p.name()))

		if c.StuckError != "" {
			add(HealthStalled, c.StuckEventID, max(c.StuckFor, 1), 0, fmt.Sprintf("is stuck on event %q in %s: %s", c.StuckEventID, p.name(), c.StuckError))
		}

		if i := slices.IndexFunc(p.Failing, func(e FailingEvent) bool { return e.Consumer == c.Consumer && e.Expected }); i >= 0 {
			e := p.Failing[i]
			add(HealthFailing, e.EventID, e.FailingFor, time.Minute, fmt.Sprintf("keeps failing on event %q, %d times in %s, in %s: %s",
				e.EventID, e.Failures, e.FailingFor.Round(time.Second), p.name(), e.LastError))
		}

		if p.LastHeartbeat.Sub(c.LastFailure) <= time.Minute {
			add(HealthFailing, "", c.FailingFor, time.Minute, fmt.Sprintf("has failed every attempt for %s in %s", c.FailingFor.Round(time.Second), p.name()))
		}
	}

	return stalls
}

// stalls returns the age of each consumer's unfinished work.
func (s Stats) stalls() (stalls []stall) {
	const normal = 10 * time.Minute // as in the alerts of the metrics package

	for _, c := range s.Consumers {
		cause := fmt.Sprintf("has an unprocessed event that has waited for %s", c.OldestUnprocessed.Round(time.Second))
		stalls = append(stalls, stall{c.Consumer, HealthBehind, cause, "", c.OldestUnprocessed, normal})
	}

	for _, u := range s.Unpublished {
		cause := fmt.Sprintf("has messages that have waited for %s to be published", u.Oldest.Round(time.Second))
		stalls = append(stalls, stall{u.Consumer, HealthBehind, cause, "", u.Oldest, normal})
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

	for _, s := range p.stalls("") {
		if s.isAlarm(tolerance) {
			sentences = append(sentences, fmt.Sprintf("%q %s", s.consumer, s.cause))
		}
	}

	return sentences
}
