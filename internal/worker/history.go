package worker

import (
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// historyWrite returns the records that a completion adds to its message's history.
func (c completion) historyWrite() queue.HistoryWrite {
	row := c.delivery.row
	number := c.delivery.claim().Number()
	if c.Outcome == queue.Done || row.unreadable {
		return queue.HistoryWrite{}
	}

	var records []wire.Record

	// Expired leases are counted only in the message's last error (see crashRecord). If this completion replaces that
	// error with c.Err, add the expired leases to the history.
	if n := row.crashes.expiries; n > 0 && c.Err != "" {
		cause := fmt.Errorf("attempts without an outcome, as when the process dies: %d", n)
		r := queue.FailureRecord(wire.LeaseExpired, cause)
		r.At = r.At.Add(-c.took) // the leases expired before this attempt began
		r.Attempt = number - 1
		records = append(records, r)
	}

	onlyMarksSuspect := errors.Is(c.err, errSuspect) // no attempt has failed, see setAside
	if kind, ok := historyKinds[c.Outcome]; ok && !onlyMarksSuspect {
		r := queue.FailureRecord(kind, c.err)

		reachedHandler := c.took > 0
		if reachedHandler {
			r.Attempt = number
			r.Duration = c.took
		}

		records = append(records, r)
	}

	return queue.NewHistoryWrite(c.Key, row.content, records...)
}

var historyKinds = map[queue.Outcome]wire.Kind{
	queue.Retry:         wire.Failed,
	queue.Postponed:     wire.Postponed,
	queue.Dead:          wire.Dead,
	queue.Rejected:      wire.Dead,
	queue.Exhausted:     wire.Dead,
	queue.Undeliverable: wire.Dead,
}

// pendingRefusal returns why a message was refused on arrival, if the message has yet to become a dead letter for that
// reason. Otherwise it returns nil. See [queue.Arrival].DiesInTurn.
func pendingRefusal(history []wire.Record) error {
	if len(history) != 1 || history[0].Kind != wire.Refused {
		return nil
	}

	return errors.New(history[0].Error)
}
