package heartbeat

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Inbox.Health reports a consumer whose attempts keep failing. It must not report a consumer that only retries one
// stored event, nor count failures that a success in another process has interrupted. That takes three steps:
//
//  1. In memory, a streak tells whether one event accounts for all failures. If that event is a stored event, the
//     heartbeat gets the same time as its FirstFailure and its LastFailure.
//  2. The [Writer] calls endInterruptedStreaks, which moves FirstFailure forward after a success in another process.
//  3. Readers ask IsRetryingOneEvent about one process, and RetriesSeveralEvents about all processes.

// streak is a consumer's series of failures without a success. If five attempts have failed, and five attempts were at
// the event that began the streak, then that event alone is to blame.
type streak struct {
	eventID  string // the event of the last attempt that began before the first failure
	attempts int64  // the number of attempts at that event
	before   Counts // the consumer's totals before the streak
}

// noteAttempt records the beginning of an attempt, given the consumer's current totals. It starts a new streak unless
// the consumer is failing.
func (s *streak) noteAttempt(eventID string, totals Counts) {
	if !s.isFailing(totals) {
		*s = streak{eventID: eventID, before: totals}
	}

	if eventID == s.eventID {
		s.attempts++
	}
}

// forgetAttempt takes back noteAttempt, so that a postponed attempt does not account for another event's failure.
func (s *streak) forgetAttempt(eventID string) {
	if eventID == s.eventID && s.attempts > 0 {
		s.attempts--
	}
}

// isFailing reports whether the streak has a failure and no success.
func (s *streak) isFailing(totals Counts) bool {
	return totals.Succeeded == s.before.Succeeded && totals.Failed > s.before.Failed
}

// isOneEvent reports whether the attempts at one event account for all failures of the streak.
func (s *streak) isOneEvent(totals Counts) bool { return totals.Failed-s.before.Failed <= s.attempts }

// IsRetryingOneEvent reports whether a single stored event has caused the failures since the last success.
func (s ConsumerState) IsRetryingOneEvent() bool {
	return s.Subscribed && s.FirstFailure != 0 && s.FirstFailure == s.LastFailure
}

// RetriesSeveralEvents reports whether the ready processes have failed at different stored events since the last
// success. Each process alone may then seem to retry a single event.
func (a Availability) RetriesSeveralEvents() bool {
	events := make(map[string]bool)

	for _, r := range a.Ready {
		if r.State.RetriedEventID != "" && r.State.LastFailure > a.LastSuccess {
			events[r.State.RetriedEventID] = true
		}
	}

	return len(events) > 1
}

// endInterruptedStreaks restarts a consumer's streak in next if another process has had a success since this process's
// last failure. Readers cannot do that, because a heartbeat has only the first and the last failure, and not the pauses
// between them. The database is read only if failures resume after a pause of more than maxRepeatPause.
func (w *Writer) endInterruptedStreaks(ctx context.Context, tx *store.Tx, next Beat) error {
	var resumed []string

	for name, state := range next.Consumers {
		failsAgainAfterPause := state.FailingSince == next.At && state.FirstFailure < next.At
		if failsAgainAfterPause {
			resumed = append(resumed, name)
		}
	}

	if len(resumed) == 0 {
		return nil
	}

	if err := tx.RequireAtomic(); err != nil { // a query with arguments needs a transaction, see DB.Autocommit
		return err
	}

	snapshot, err := readSnapshot(ctx, w.db, tx)
	if err != nil {
		return err
	}

	available := snapshot.Availability()

	for _, name := range resumed {
		if available[name].LastSuccess > w.last.Consumers[name].LastFailure {
			state := next.Consumers[name]
			state.FirstFailure = next.At
			next.Consumers[name] = state
		}
	}

	return nil
}
