package inbox

import (
	"time"

	"github.com/watermill-inbox/inbox/internal/wire"
)

// HistoryRecord is a failure or an operator's action in the history of a stored message; see [Entry].History.
type HistoryRecord struct {
	// At is when the attempt ended or the action was taken, on the clock of the process that recorded it.
	At   time.Time
	Kind HistoryKind
	// Attempt is the number of the attempt, and Duration its time from dispatch to nack. Each is 0 where it does not apply.
	Attempt  int
	Duration time.Duration
	// Error has the form of [Entry].LastError. Stack is the stack trace of a panic, with two lines per frame.
	Error, Stack string
}

// HistoryKind is the kind of a [HistoryRecord]. Later versions may add kinds.
type HistoryKind string

// The kinds of history records.
const (
	HistoryFailed       = HistoryKind(wire.Failed)       // an attempt failed, and another was scheduled
	HistoryPostponed    = HistoryKind(wire.Postponed)    // the same, but the attempt did not count, see [RetryAfter]
	HistoryLeaseExpired = HistoryKind(wire.LeaseExpired) // attempts ended without an outcome, as when the process dies
	HistoryRefused      = HistoryKind(wire.Refused)      // refused on arrival; it becomes a dead letter after its predecessors, see [WithStrictOrder]
	HistoryDead         = HistoryKind(wire.Dead)         // the message became a dead letter
	HistoryRequeued     = HistoryKind(wire.Requeued)     // by [Inbox.Requeue]
	HistoryEdited       = HistoryKind(wire.Edited)       // by [Inbox.RequeueEdited]
)

func historyOf(records []wire.Record) (history []HistoryRecord) {
	for _, r := range wire.Trim(records) { // Requeue appends without trimming
		history = append(history, HistoryRecord{
			At: r.At, Kind: HistoryKind(r.Kind), Attempt: r.Attempt, Duration: r.Duration, Error: r.Error, Stack: r.Stack,
		})
	}

	return history
}
