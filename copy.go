package inbox

import (
	"context"
	"fmt"
)

// CopyProcessed copies the record of processed events to an inbox in another database, perhaps of another [Dialect], with the
// stored outputs and the results of steps. Services may go on meanwhile, and it may be repeated: what is there is left out. It
// calls progress, which may be nil, with the number of events that it has copied.
//
// The tables of both must exist, see [Inbox.Migrate], and those of the other one must have no unfinished events.
func (ib *Inbox) CopyProcessed(ctx context.Context, to *Inbox, progress func(events int64)) error {
	if progress == nil {
		progress = func(int64) {}
	}

	if err := ib.db.Operator.CopyProcessed(ctx, to.db, progress); err != nil {
		return fmt.Errorf("inbox: copying processed events: %w", err)
	}

	return nil
}

// CopyUnfinished copies what [Inbox.CopyProcessed] leaves out: events that wait for an attempt and dead letters, with their
// messages, and which consumers are paused. It returns the number of these events. If it fails, nothing is copied.
//
// First stop all services that use the inbox, and call CopyProcessed once more after that. What they do afterwards is missing in
// the copy, and messages are handled in both databases. Leases that have not ended are an error.
func (ib *Inbox) CopyUnfinished(ctx context.Context, to *Inbox) (events int64, err error) {
	if events, err = ib.db.Operator.CopyUnfinished(ctx, to.db); err != nil {
		return 0, fmt.Errorf("inbox: copying unfinished events: %w", err)
	}

	return events, nil
}
