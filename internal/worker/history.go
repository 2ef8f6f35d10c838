package worker

import (
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// historyWrite returns the records that a completion adds to its message's history.
func (c completion) historyWrite() queue.HistoryWrite {
	row, number := c.delivery.row, c.delivery.claim().Number()
	if c.Outcome == queue.Done || row.unreadable {
		return queue.HistoryWrite{}
	}

	var records []wire.Record

	if n := row.crashes.expiries; n > 0 && c.Err != "" { // the new error replaces the only other trace of these attempts
		r := queue.FailureRecord(wire.LeaseExpired, fmt.Errorf("attempts without an outcome, as when the process dies: %d", n))
		r.At, r.Attempt = r.At.Add(-c.took), number-1
		records = append(records, r)
	}

	if kind, ok := historyKinds[c.Outcome]; ok && !errors.Is(c.err, errSuspect) {
		r := queue.FailureRecord(kind, c.err)
		if c.took > 0 {
			r.Attempt, r.Duration = number, c.took
		}

		records = append(records, r)
	}

	return queue.NewHistoryWrite(c.Key, row.content, records...)
}

var historyKinds = map[queue.Outcome]wire.Kind{
	queue.Retry: wire.Failed, queue.Postponed: wire.Postponed, queue.Dead: wire.Dead, queue.Rejected: wire.Dead, queue.Exhausted: wire.Dead,
	queue.Undeliverable: wire.Dead,
}

// pendingRefusal returns why a message was refused on arrival, or nil once that has made it a dead letter. See [queue.Arrival].DiesInTurn.
func pendingRefusal(history []wire.Record) error {
	if len(history) != 1 || history[0].Kind != wire.Refused {
		return nil
	}

	return errors.New(history[0].Error)
}
